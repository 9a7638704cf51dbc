//! Reads XML as a tree of keys with local names. Exporters disagree about namespaces, so these are ignored.

use roxmltree::{Document, Node};

use crate::{ImportError, tree::Key};

/// Maximum nesting of elements. Descriptions need about ten levels, and the parser uses the stack for each.
const DEPTH_MAX: usize = 64;

/// Maximum number of elements and texts. A hundred machines need a third of it.
const NODES_MAX: u32 = 100_000;

/// Parses a document. Document type definitions are rejected, and with them all entities.
pub(crate) fn parse(text: &str) -> Result<Key, ImportError> {
    if is_too_deep(text) {
        return Err(ImportError::Damaged(format!("its XML has more than {DEPTH_MAX} levels")));
    }
    let options = roxmltree::ParsingOptions { nodes_limit: NODES_MAX, ..Default::default() };
    let document = Document::parse_with_options(text, options);
    Ok(to_key(
        document.map_err(|error| ImportError::Damaged(format!("its XML is not valid ({error})")))?.root_element(),
    ))
}

fn is_too_deep(mut text: &str) -> bool {
    let mut depth = 0_usize;
    while let Some((_before, tag)) = text.split_once('<') {
        let sections = [("!--", "-->"), ("![CDATA[", "]]>"), ("?", "?>")];
        if let Some((inside, end)) = sections.iter().find_map(|(start, end)| Some((tag.strip_prefix(start)?, end))) {
            text = inside.split_once(end).map_or("", |(_inside, rest)| rest);
            continue;
        }
        let mut quote = None;
        let end = tag.find(|c| {
            match quote {
                None if matches!(c, '"' | '\'') => quote = Some(c),
                Some(open) if open == c => quote = None,
                _ => {}
            }
            quote.is_none() && c == '>'
        });
        let (inside, rest) = tag.split_at(end.unwrap_or(tag.len()));
        if inside.starts_with('/') {
            depth = depth.saturating_sub(1);
        } else if !inside.ends_with('/') {
            depth += 1;
        }
        if depth > DEPTH_MAX {
            return true;
        }
        text = rest;
    }
    false
}

fn to_key(element: Node<'_, '_>) -> Key {
    let clean = |text: &str| crate::text::decode(text.as_bytes());
    let attributes = element.attributes().map(|attribute| Key::new(attribute.name(), &clean(attribute.value())));
    let children = attributes.chain(element.children().filter(Node::is_element).map(to_key)).collect();
    let text: String = element.children().filter(Node::is_text).filter_map(|node| node.text()).collect();
    Key::new(element.tag_name().name(), &clean(&text)).with(children)
}
