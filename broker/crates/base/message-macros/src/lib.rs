//! Marks our own words in the templates of errors, warnings and problems. `model/message.rs` reads the marks, and has the tests.
//!
//! ```text
//! "there is no topic {name}"   becomes   "{__own}there is no topic {__own:#}{name}", __own = OwnMark
//! ```
//!
//! A mark prints nothing, so the text stays the same.

use proc_macro::{Delimiter, Group, Literal, TokenStream, TokenTree};

const BEGIN: &str = "{__own}";
const END: &str = "{__own:#}";

/// Creates a `Message`, with the syntax of `format!`. The template and the constants that it captures are own words.
#[proc_macro]
pub fn message(arguments: TokenStream) -> TokenStream {
    let formatted = call("&::core::format_args!", mark_arguments(arguments));
    let message = call("::millrace_model::Message::of", formatted);
    // The block drops the arguments, which are not `Send`, before the statement around it can await.
    TokenTree::from(Group::new(Delimiter::Brace, message)).into()
}

/// Makes each `#[error("…")]` of a type a template like that of [`message!`]. It must stand above `#[derive(Error)]`.
#[proc_macro_attribute]
pub fn own_words(_options: TokenStream, item: TokenStream) -> TokenStream {
    mark_errors(item)
}

fn tokens(code: &str) -> TokenStream {
    code.parse().unwrap_or_default()
}

fn call(function: &str, arguments: TokenStream) -> TokenStream {
    let mut call = tokens(function);
    call.extend([TokenTree::from(Group::new(Delimiter::Parenthesis, arguments))]);
    call
}

fn mark_errors(item: TokenStream) -> TokenStream {
    let mut marked = Vec::new();
    for token in item {
        let TokenTree::Group(group) = token else {
            marked.push(token);
            continue;
        };
        let is_template = matches!(marked.last(), Some(TokenTree::Ident(name)) if name.to_string() == "error");
        let content = if is_template { mark_arguments(group.stream()) } else { mark_errors(group.stream()) };
        let mut replacement = Group::new(group.delimiter(), content);
        replacement.set_span(group.span());
        marked.push(TokenTree::Group(replacement));
    }
    marked.into_iter().collect()
}

/// Marks the template at the start of the arguments of a format, and adds the argument for the marks.
fn mark_arguments(arguments: TokenStream) -> TokenStream {
    let mut arguments: Vec<TokenTree> = arguments.into_iter().collect();
    if let Some(TokenTree::Literal(template)) = arguments.first_mut()
        && let Some(mut marked) = mark_template(&template.to_string())
    {
        // The span decides which variables a template captures.
        marked.set_span(template.span());
        *template = marked;
        if !matches!(arguments.last(), Some(TokenTree::Punct(last)) if last.as_char() == ',') {
            arguments.extend(tokens(","));
        }
        arguments.extend(tokens("__own = ::millrace_model::OwnMark"));
    }
    arguments.into_iter().collect()
}

/// Takes the source code of a string literal. Returns `None` if it has no own words.
fn mark_template(source: &str) -> Option<Literal> {
    let (opening, rest) = source.split_once('"')?;
    let (mut rest, closing) = rest.rsplit_once('"')?;
    let is_raw = !opening.is_empty();
    let mut marked = String::new();
    let mut was_own = false;
    while !rest.is_empty() {
        let (piece, after) = rest.split_at_checked(piece_length(rest, is_raw)?)?;
        let is_own = !is_operand(piece);
        if is_own != was_own {
            marked.push_str(if is_own { BEGIN } else { END });
        }
        marked.push_str(piece);
        was_own = is_own;
        rest = after;
    }
    if was_own {
        marked.push_str(END);
    }
    if !marked.contains(BEGIN) {
        return None;
    }
    format!("{opening}\"{marked}\"{closing}").parse().ok()
}

/// Returns the length of the placeholder, the escape or the character with which the rest of a template begins.
fn piece_length(rest: &str, is_raw: bool) -> Option<usize> {
    let through_brace = || rest.find('}').map(|at| at + 1);
    match rest.as_bytes() {
        [b'{', b'{', ..] => Some(2),
        [b'{', ..] => through_brace(),
        [b'\\', b'u', ..] if !is_raw => through_brace(),
        [b'\\', ..] if !is_raw => Some(2),
        _ => rest.chars().next().map(char::len_utf8),
    }
}

/// Returns true for a placeholder, unless it names a constant.
fn is_operand(piece: &str) -> bool {
    matches!(piece.as_bytes(), [b'{', first, ..] if *first != b'{' && !first.is_ascii_uppercase())
}
