//! The metrics, the probes, the dashboards and the alert rules.
