//! Converts an XML document to JSON. It reads no DTD, so it expands no entity and opens nothing that a document names.

use crate::error::ParseError;
use crate::object::{Object, json_string};
use quick_xml::errors::IllFormedError;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Error, Reader, XmlVersion};
use toolkit::Table;

/// An element can become an array and an object, and other plugins read 128 levels of JSON.
const MAX_DEPTH: usize = 60;
/// No element or attribute can have this name.
const TEXT_FIELD: &str = "#text";

pub struct Xml {
    /// The names of the elements that become arrays even if they occur once.
    arrays: Vec<String>,
}

impl Xml {
    pub fn take(table: &mut Table) -> Result<Self, String> {
        let Some(arrays) = table.take("arrays") else { return Ok(Self { arrays: Vec::new() }) };
        let arrays = crate::one_or_more(&arrays, |setting| match setting.text()? {
            name if is_name(name) => Ok(name.to_owned()),
            _ => Err(setting.error("expected the name of an element, without a path")),
        })?;
        Ok(Self { arrays })
    }

    pub fn parse(&self, text: &str) -> Result<Vec<u8>, ParseError> {
        let mut reader = Reader::from_str(text);
        reader.config_mut().expand_empty_elements = true;
        let mut document = Document { arrays: &self.arrays, open: Vec::new(), root: Object::default(), offset: 0 };
        loop {
            document.offset = reader.buffer_position() as usize;
            match reader.read_event().map_err(|error| document.malformed(describe(&error)))? {
                Event::Start(tag) => document.open_element(&tag)?,
                Event::End(_) => document.close_element()?,
                Event::Text(text) => document.add_text(&text.xml10_content())?,
                Event::CData(text) => document.add_text(&text.xml10_content())?,
                Event::GeneralRef(reference) => document.add_reference(&reference)?,
                // Declarations can define entities and default attributes, so the result would lack them.
                Event::DocType(doctype) if has_declarations(&doctype.xml10_content()) => {
                    return Err(document.unsupported("a DOCTYPE with declarations"));
                }
                Event::Eof => return document.finish(),
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) | Event::DocType(_) => {}
                Event::Empty(_) => unreachable!("the reader expands empty elements"),
            }
        }
    }
}

/// The part of a document that has been read.
struct Document<'a> {
    arrays: &'a [String],
    /// The elements that have begun and not ended, from the outermost one.
    open: Vec<Element>,
    /// Has the root element once that has ended.
    root: Object,
    /// The position of the current tag or text.
    offset: usize,
}

#[derive(Default)]
struct Element {
    name: String,
    /// The attributes and the children.
    fields: Object,
    has_children: bool,
    /// The text since the start tag or the last child.
    text: String,
    /// The text before an earlier child, unless it was only white space.
    earlier_text: Option<String>,
}

impl Document<'_> {
    fn open_element(&mut self, tag: &BytesStart) -> Result<(), ParseError> {
        if self.root.name_count() > 0 {
            return Err(self.malformed("a second root element begins"));
        }
        if self.open.len() == MAX_DEPTH {
            return Err(self.unsupported(&format!("more than {MAX_DEPTH} levels of elements")));
        }
        if let Some(mut parent) = self.open.pop() {
            parent.has_children = true;
            self.set_text_aside(&mut parent)?;
            self.open.push(parent);
        }

        let mut element = Element { name: self.checked_name(tag.name().as_ref())?.to_owned(), ..Element::default() };
        for attribute in tag.attributes() {
            let attribute =
                attribute.map_err(|_| self.malformed("an attribute is repeated or lacks a quoted value"))?;
            let name = format!("@{}", self.checked_name(attribute.key.as_ref())?);
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            let value = value.map_err(|_| self.malformed("an attribute has an unknown entity or a bare &"))?;
            element.fields.add(&name, json_string(&value), false);
        }
        self.open.push(element);
        Ok(())
    }

    fn close_element(&mut self) -> Result<(), ParseError> {
        let mut element = self.open.pop().ok_or_else(|| self.malformed("an end tag has no start tag"))?;
        if element.has_children {
            self.set_text_aside(&mut element)?;
        }
        let text = element.earlier_text.unwrap_or(element.text);
        let json = if element.fields.name_count() == 0 {
            json_string(&text)
        } else {
            if !text.is_empty() {
                element.fields.add(TEXT_FIELD, json_string(&text), false);
            }
            element.fields.into_json()
        };
        let parent = self.open.last_mut().map_or(&mut self.root, |parent| &mut parent.fields);
        parent.add(&element.name, json, self.arrays.contains(&element.name));
        Ok(())
    }

    /// Ends a text next to a child. White space there is only indentation.
    fn set_text_aside(&self, element: &mut Element) -> Result<(), ParseError> {
        let text = std::mem::take(&mut element.text);
        if text.trim_ascii().is_empty() {
            return Ok(());
        }
        // An object cannot say where in a sentence the child was.
        if element.earlier_text.replace(text).is_some() {
            return Err(self.unsupported("text on both sides of an element (mixed content)"));
        }
        Ok(())
    }

    fn add_text(&mut self, text: &str) -> Result<(), ParseError> {
        match self.open.last_mut() {
            Some(element) => element.text.push_str(text),
            None if text.trim_ascii().is_empty() => {}
            None => return Err(self.malformed("text is outside the root element")),
        }
        Ok(())
    }

    fn add_reference(&mut self, reference: &BytesRef) -> Result<(), ParseError> {
        if let Ok(Some(character)) = reference.resolve_char_ref() {
            return self.add_text(character.encode_utf8(&mut [0; 4]));
        }
        let text = resolve_xml_entity(&reference.xml10_content());
        self.add_text(text.ok_or_else(|| self.malformed("unknown entity"))?)
    }

    fn finish(self) -> Result<Vec<u8>, ParseError> {
        if !self.open.is_empty() {
            return Err(self.malformed("an element is never closed"));
        }
        if self.root.name_count() == 0 {
            return Err(self.malformed("expected an element"));
        }
        Ok(self.root.into_json())
    }

    fn checked_name<'n>(&self, name: &'n str) -> Result<&'n str, ParseError> {
        if is_name(name) { Ok(name) } else { Err(self.malformed("a tag has an invalid name")) }
    }

    fn malformed(&self, reason: &str) -> ParseError {
        ParseError::malformed_at("XML", self.offset, reason)
    }

    fn unsupported(&self, feature: &str) -> ParseError {
        ParseError::Unsupported(format!("has unsupported XML at byte {}: {feature}", self.offset))
    }
}

/// Returns true if a DOCTYPE has a `[` outside its quoted identifiers.
fn has_declarations(doctype: &str) -> bool {
    let mut quote = None;
    for next in doctype.chars() {
        match (quote, next) {
            (None, '[') => return true,
            (None, '"' | '\'') => quote = Some(next),
            _ if quote == Some(next) => quote = None,
            _ => {}
        }
    }
    false
}

/// The reader accepts any name, also one that would collide with the fields for attributes and text.
fn is_name(name: &str) -> bool {
    let can_begin = |next: char| !next.is_ascii() || next.is_ascii_alphabetic() || matches!(next, '_' | ':');
    name.starts_with(can_begin) && name.chars().all(|next| can_begin(next) || matches!(next, '0'..='9' | '-' | '.'))
}

/// The reader's own messages quote the document.
fn describe(error: &Error) -> &'static str {
    match error {
        Error::IllFormed(IllFormedError::MismatchedEndTag { .. } | IllFormedError::UnmatchedEndTag(_)) => {
            "an end tag does not match its start tag"
        }
        Error::IllFormed(IllFormedError::UnclosedReference) => "a bare & must be written as &amp;",
        _ => "a tag, comment or declaration is malformed or never closed",
    }
}
