//! Parses XML responses from AWS. Only the expected form is accepted.

use conclave_kernel::external_call::ExternalResponse;
use roxmltree::{Document, Node, ParsingOptions};

pub(super) const MEDIA_TYPE: &str = "text/xml";

/// The expected form of a response.
pub struct Form {
    pub namespace: &'static str,
    /// The name of the root element.
    pub root: &'static str,
    /// Maximum size of the response, in bytes.
    pub bytes_max: usize,
    /// Maximum number of XML nodes.
    pub nodes_max: u32,
}

impl Form {
    /// Parses the response, and passes its root element to `read`. Returns `None` if the response has another
    /// form.
    pub fn read<T>(
        &self,
        response: &ExternalResponse,
        read: impl FnOnce(Node<'_, '_>) -> Option<T>,
    ) -> Option<T> {
        let text = std::str::from_utf8(&response.body).ok().filter(|text| text.len() <= self.bytes_max)?;
        let first_tag = text.strip_prefix('<')?;
        let has_expected_start = first_tag.starts_with(self.root) || first_tag.starts_with("?xml");
        if !has_expected_start || !is_xml(&response.content_type) {
            return None;
        }

        // Without a document type there are no entities that could expand without limit.
        let options =
            ParsingOptions { allow_dtd: false, nodes_limit: self.nodes_max, ..ParsingOptions::default() };
        let document = Document::parse_with_options(text, options).ok()?;
        let root = document.root_element();
        if root.has_tag_name((self.namespace, self.root)) { read(root) } else { None }
    }
}

/// Whether the content type is `text/xml`, with no other charset than UTF-8.
fn is_xml(content_type: &str) -> bool {
    let mut parts = content_type.split(';').map(str::trim);
    parts.next() == Some(MEDIA_TYPE) && parts.all(|part| part.eq_ignore_ascii_case("charset=utf-8"))
}

/// Returns the child element with this name in its parent's namespace, if there is exactly one.
pub fn only_child<'a>(parent: Node<'a, 'a>, name: &str) -> Option<Node<'a, 'a>> {
    let namespace = parent.tag_name().namespace()?;
    let mut named = parent.children().filter(|child| child.has_tag_name((namespace, name)));
    let first = named.next()?;
    named.next().is_none().then_some(first)
}

/// Returns the text of the only child element with this name, if that element contains only text.
pub fn child_text(parent: Node<'_, '_>, name: &str) -> Option<String> {
    let mut children = only_child(parent, name)?.children();
    let text = children.next().filter(Node::is_text)?.text()?;
    (children.next().is_none() && !text.is_empty()).then(|| text.to_owned())
}
