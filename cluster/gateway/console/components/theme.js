// The light or dark theme. It follows the system unless the user has chosen the other one.

import { h } from "../lib/dom.js";
import { icon } from "./icons.js";

const THEME_ITEM = "evenkeel.theme";

export function applyTheme() {
  document.documentElement.dataset.theme = localStorage.getItem(THEME_ITEM) ?? "system";
}

export function themeButton() {
  const label = "Switch between the light and the dark theme";
  const attributes = { type: "button", class: "small square", title: label, "aria-label": label };
  return h("button", { ...attributes, onclick: toggle }, icon("theme"));
}

function toggle() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const next = (localStorage.getItem(THEME_ITEM) ?? system) === "dark" ? "light" : "dark";
  if (next === system) localStorage.removeItem(THEME_ITEM);
  else localStorage.setItem(THEME_ITEM, next);
  applyTheme();
}
