//! The attribute `#[needs(java, kcat)]`, for a test that needs more than Rust and a C toolchain.
//!
//! Rust's test runner cannot skip a test at run time, so the build script looks for everything in `build.rs`'s list. A
//! test that needs something which is missing gets `#[ignore = "this machine lacks …"]`, and the summary counts it.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// The names that a test can need. Each comes with its description if this machine lacks it.
const NEEDS: &[(&str, Option<&str>)] = include!(concat!(env!("OUT_DIR"), "/needs.rs"));

/// Ignores the test below it if one of the named things is missing.
///
/// It also passes the names to the harness, which fails a test that uses something that it has not named.
#[proc_macro_attribute]
pub fn needs(names: TokenStream, test: TokenStream) -> TokenStream {
    let names = names.into_iter().filter(|token| matches!(token, TokenTree::Ident(_)));
    let names = Vec::from_iter(names.map(|name| name.to_string()));
    expand(&names, test).unwrap_or_else(|reason| code(&format!("compile_error!({reason:?});")))
}

fn expand(names: &[String], test: TokenStream) -> Result<TokenStream, String> {
    let mut missing = Vec::new();
    for name in names {
        let known = NEEDS.iter().find(|(known, _)| known == name);
        missing.extend(known.ok_or_else(|| format!("{name} is not in the list of tests/needs/build.rs"))?.1);
    }
    let mut tokens = Vec::from_iter(test);
    let Some(TokenTree::Group(body)) = tokens.pop() else {
        return Err("#[needs] belongs above a test".into());
    };
    let mut statements = code(&format!("millrace_tests::needs::declare(&{names:?});"));
    statements.extend(body.stream());
    let mut declaring = Group::new(Delimiter::Brace, statements);
    declaring.set_span(body.span());
    tokens.push(declaring.into());

    let reason = format!("this machine lacks {}", missing.join("; "));
    // The compiler warns of a second `#[ignore]`.
    let must_ignore = !missing.is_empty() && !tokens.iter().any(is_ignore);
    let mut expanded = if must_ignore { code(&format!("#[ignore = {reason:?}]")) } else { TokenStream::new() };
    expanded.extend(tokens);
    Ok(expanded)
}

/// Returns true for the brackets of the attribute `#[ignore]`.
fn is_ignore(token: &TokenTree) -> bool {
    let TokenTree::Group(group) = token else { return false };
    group.delimiter() == Delimiter::Bracket && group.stream().to_string().starts_with("ignore")
}

fn code(text: &str) -> TokenStream {
    text.parse().unwrap_or_default()
}
