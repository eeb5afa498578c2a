//! `#[derive(Tables)]`, which implements `evenkeel_node::tables::Tables`.
//!
//! The macro recognizes containers by the names of their types, so their elements need no trait.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{Data, DeriveInput, Fields, GenericArgument, PathArguments, Type, parse_macro_input};

/// Collections with `iter`, and those with `values`. The last type argument is that of an element.
const SEQUENCES: [&str; 6] = ["Vec", "VecDeque", "BTreeSet", "HashSet", "BinaryHeap", "HashTable"];
const MAPS: [&str; 4] = ["BTreeMap", "CellMap", "PerGroup", "Ascending"];

/// Lists every collection in the fields of a struct or an enum, and those of the values in them.
#[proc_macro_derive(Tables)]
pub fn derive_tables(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let DeriveInput { ident, generics, data, .. } = parse_macro_input!(input as DeriveInput);
    let owner = ident.to_string();
    let arms = match &data {
        Data::Struct(data) => vec![arm(&quote!(Self), &owner, &data.fields)],
        Data::Enum(data) => Vec::from_iter(data.variants.iter().map(|variant| {
            let name = &variant.ident;
            arm(&quote!(Self::#name), &format!("{owner}::{name}"), &variant.fields)
        })),
        Data::Union(_) => return quote!(compile_error!("a union has no tables");).into(),
    };
    let (parameters, arguments, bounds) = generics.split_for_impl();
    let implementation = quote! {
        #[automatically_derived]
        impl #parameters ::evenkeel_node::tables::Tables for #ident #arguments #bounds {
            #[allow(unused, clippy::all, reason = "the same code is generated for every field")]
            fn add_to(&self, _: &'static str, list: &mut ::evenkeel_node::tables::TableList) {
                use ::evenkeel_node::tables::{Field, WithTables as _, WithoutTables as _};
                match self { #(#arms)* }
            }
        }
    };
    implementation.into()
}

/// Returns the match arm for a struct or a variant.
fn arm(path: &TokenStream, owner: &str, fields: &Fields) -> TokenStream {
    let members = Vec::from_iter(fields.members());
    let bindings = Vec::from_iter((0..members.len()).map(|index| format_ident!("field_{index}")));
    let visits = fields.iter().zip(&members).zip(&bindings).map(|((field, member), binding)| {
        let name = format!("::{owner}.{}", quote!(#member));
        let visit = visit(&field.ty);
        quote!({
            let name = concat!(module_path!(), #name);
            let value = #binding;
            #visit
        })
    });
    quote!(#path { #(#members: #bindings),* } => { #(#visits)* })
}

/// Returns the statements that add `value`, a reference to this type, to `list` under `name`.
fn visit(kind: &Type) -> TokenStream {
    let each = |element: &Type, iterator: TokenStream| {
        let inner = visit(element);
        quote!(for value in #iterator { #inner })
    };
    let counted = |element: &Type, iterator: TokenStream| {
        let inner = visit(element);
        quote!({
            list.add(name, #iterator.count());
            for value in #iterator { #inner }
        })
    };
    match kind {
        Type::Array(array) => return each(&array.elem, quote!(value.iter())),
        Type::Slice(slice) if !is_byte(&slice.elem) => {
            return counted(&slice.elem, quote!(value.iter()));
        }
        Type::Tuple(tuple) => {
            let parts = tuple.elems.iter().enumerate().map(|(index, part)| {
                let index = syn::Index::from(index);
                each(part, quote!([&value.#index]))
            });
            return quote!(#(#parts)*);
        }
        _ => (),
    }
    let (container, arguments) = name_and_arguments(kind);
    match (container.as_str(), &arguments[..]) {
        // Bytes are one value.
        ("Vec", [element]) if is_byte(element) => quote!(),
        ("RefCell", [inner]) => each(inner, quote!([&*value.borrow()])),
        ("Box", [inner]) => each(inner, quote!([&**value])),
        ("Rc", [inner]) => each(inner, quote!(list.unless_visited(value).into_iter())),
        ("Option", [inner]) => each(inner, quote!(value.iter())),
        ("OnceCell", [inner]) => each(inner, quote!(value.get().into_iter())),
        ("HashMap", [_, element, ..]) => counted(element, quote!(value.values())),
        (name, [.., element]) if SEQUENCES.contains(&name) => {
            counted(element, quote!(value.iter()))
        }
        (name, [.., element]) if MAPS.contains(&name) => {
            let inner = visit(element);
            // An element of a `CellMap` is a guard.
            quote!({
                list.add(name, value.values().count());
                for element in value.values() {
                    let value = &*element;
                    #inner
                }
            })
        }
        _ => quote!((&Field(value)).add_field_to(name, list);),
    }
}

fn name_and_arguments(kind: &Type) -> (String, Vec<&Type>) {
    let Type::Path(path) = kind else { return Default::default() };
    let last = path.path.segments.last().expect("a path has a segment");
    let mut types = Vec::new();
    if let PathArguments::AngleBracketed(arguments) = &last.arguments {
        for argument in &arguments.args {
            if let GenericArgument::Type(argument) = argument {
                types.push(argument);
            }
        }
    }
    (last.ident.to_string(), types)
}

fn is_byte(kind: &Type) -> bool {
    name_and_arguments(kind).0 == "u8"
}
