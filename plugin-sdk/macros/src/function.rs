//! The code of `#[millrace::function]`.

use proc_macro2::TokenStream as Tokens;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{ItemFn, Type};

pub(crate) fn expand(arguments: Tokens, item: Tokens) -> syn::Result<Tokens> {
    let function: ItemFn = syn::parse2(item)?;
    let mut types = crate::parameter_types(&function)?;
    let config = take_config(&arguments, &mut types)?;
    let (count, call) = (types.len(), call(&function, &types, config.is_some()));
    let config = config.map_or_else(|| quote!(::millrace::NoConfig), |config| quote!(#config));
    Ok(quote! {
        #function

        const _: () = {
            use ::millrace::bindings::function_plugin::exports::millrace::plugin::{evaluate as kind, lifecycle};

            struct Plugin;

            static CONFIG: ::millrace::__private::ConfigCell<#config> = ::millrace::__private::ConfigCell::new();

            impl lifecycle::Guest for Plugin {
                fn configure(setup: lifecycle::Setup) -> ::core::result::Result<(), ::std::string::String> {
                    CONFIG.set(&setup.config, &setup.context)
                }
            }

            impl kind::Guest for Plugin {
                fn evaluate(__calls: ::std::string::String) -> kind::Results {
                    ::millrace::function::evaluate(&__calls, #count, |__arguments| { #call })
                }
            }

            #[cfg(target_arch = "wasm32")]
            ::millrace::bindings::function_plugin::export!(Plugin);

            const _: Plugin = Plugin;
        };
    })
}

/// Removes the last parameter and returns the type of the config, if the attribute has the argument `config`.
fn take_config<'a>(arguments: &Tokens, types: &mut Vec<&'a Type>) -> syn::Result<Option<&'a Type>> {
    let message = match arguments.to_string().as_str() {
        "" => return Ok(None),
        "config" => match types.pop() {
            Some(Type::Reference(reference)) => return Ok(Some(&reference.elem)),
            _ => "the last parameter of the function must be `&Config`",
        },
        _ => "unknown argument: there is only `config`",
    };
    Err(syn::Error::new(arguments.span(), message))
}

/// Generates the conversions of the arguments, the call, and the conversion of the result.
fn call(function: &ItemFn, types: &[&Type], has_config: bool) -> Tokens {
    let (mut conversions, mut passed) = (Tokens::new(), Vec::new());
    for (at, parameter) in types.iter().enumerate() {
        let (variable, type_name) = (format_ident!("__argument{at}"), quote!(#parameter).to_string().replace(' ', ""));
        let (owned, borrow) = match parameter {
            Type::Reference(syn::TypeReference { elem, .. }) => {
                (quote!(<#elem as ::std::borrow::ToOwned>::Owned), quote!(&))
            }
            _ => (quote!(#parameter), quote!()),
        };
        conversions.extend(quote! {
            let ::core::option::Option::Some(#variable) = ::millrace::function::argument::<#owned>(__arguments, #at, #type_name)? else {
                return ::core::result::Result::Ok("null".into());
            };
        });
        passed.push(quote!(#borrow #variable));
    }
    passed.extend(has_config.then(|| quote!(CONFIG.get())));
    let name = &function.sig.ident;
    quote_spanned! {function.sig.output.span()=>
        #conversions
        ::millrace::function::IntoResult::into_result(#name(#(#passed),*))
    }
}
