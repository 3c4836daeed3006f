//! Writes a Word document as HTML, as it reads once its tracked changes are accepted.

mod blocks;
mod drawings;
mod numbering;
mod runs;
mod styles;
mod xml;

use std::collections::{BTreeSet, HashMap};

use anyhow::Context as _;
use dolomedes_items::documents::Request;
use roxmltree::Document;
use undoc::{OoxmlContainer, container::Relationships};

use self::{
    numbering::Numbering,
    styles::Styles,
    xml::{Node, attribute, descendants, find},
};
use super::{ONLY_IMAGES, escape};

/// A file in the package, with its references to others.
#[derive(Clone)]
struct Part {
    path: String,
    relationships: Relationships,
}

impl Part {
    fn open(package: &OoxmlContainer, path: String) -> anyhow::Result<Self> {
        Ok(Self { relationships: package.read_optional_relationships_for_part(&path)?, path })
    }

    fn path_of(&self, reference: &str) -> Option<String> {
        Some(OoxmlContainer::resolve_path(&self.path, &self.relationships.get(reference)?.target))
    }

    /// The path of the related part of a kind such as `styles`, or its usual path.
    fn related(&self, kind: &str) -> String {
        let target = target_of(&self.relationships, kind).unwrap_or_else(|| format!("{kind}.xml"));
        OoxmlContainer::resolve_path(&self.path, &target)
    }
}

fn target_of(relationships: &Relationships, kind: &str) -> Option<String> {
    let of_kind = relationships.by_id.values().filter(|it| it.rel_type.rsplit('/').next() == Some(kind));
    of_kind.map(|it| it.target.clone()).min()
}

/// The footnotes or the endnotes that the text has referred to.
#[derive(Default)]
struct Notes {
    /// The id and the label of each.
    cited: Vec<(String, String)>,
    /// How many of them have a number, and not a mark of their own.
    numbered: usize,
}

struct Writer<'a> {
    package: &'a OoxmlContainer,
    styles: &'a Styles<'a>,
    numbering: Numbering<'a>,
    /// The part that is being written.
    part: Part,
    is_markdown: bool,
    /// The open fields, which may span paragraphs.
    fields: Vec<runs::Field>,
    /// The text boxes and charts of the current paragraph, which are written after it.
    floating: String,
    footnotes: Notes,
    endnotes: Notes,
    has_text: bool,
    /// The kinds of content that are left out.
    missing: BTreeSet<&'static str>,
}

pub(super) fn to_html(
    package: &OoxmlContainer,
    request: Request,
    notes: &mut Vec<String>,
) -> anyhow::Result<String> {
    let path = package.read_package_relationships().ok().and_then(|it| target_of(&it, "officeDocument"));
    let main = Part::open(
        package,
        OoxmlContainer::resolve_path("", path.as_deref().unwrap_or("word/document.xml")),
    )?;
    let text = package.read_xml(&main.path)?;
    let document = Document::parse(text.trim_start())?;
    let body = find(document.root_element(), "body").context("its main part is not that of a DOCX file")?;

    let read =
        |kind| package.read_xml_optional(&main.related(kind)).map(|text| text.unwrap_or("<none/>".into()));
    let (styles, numbering) = (read("styles")?, read("numbering")?);
    let (styles, numbering) =
        (Document::parse(styles.trim_start())?, Document::parse(numbering.trim_start())?);
    let styles = &Styles::new(styles.root_element());
    let mut writer = Writer {
        package,
        styles,
        numbering: Numbering::new(numbering.root_element(), styles),
        part: main.clone(),
        is_markdown: request.markdown,
        fields: Vec::new(),
        floating: String::new(),
        footnotes: Notes::default(),
        endnotes: Notes::default(),
        has_text: false,
        missing: BTreeSet::new(),
    };

    let mut html = writer.blocks(body, false);
    let cited = [
        ("footnotes", std::mem::take(&mut writer.footnotes)),
        ("endnotes", std::mem::take(&mut writer.endnotes)),
    ];
    for (kind, cited) in cited {
        html += &writer.notes(main.related(kind), &cited);
    }
    if !request.main {
        html.insert_str(0, &writer.margins(&main, body, "headerReference"));
        html += &writer.margins(&main, body, "footerReference");
    }

    if writer.numbering.has_unknown_numerals {
        writer.missing.insert("list labels in other numerals (digits stand in their place)");
    }
    notes.extend(
        writer
            .missing
            .iter()
            .map(|kind| format!("the document has {kind}, which are missing from its content")),
    );
    if !writer.has_text && descendants(body, "blip").next().is_some() {
        notes.push(ONLY_IMAGES.to_owned());
    }
    Ok(format!("<body>{html}"))
}

impl Writer<'_> {
    /// Writes another part, whose damage does not cost the whole document.
    fn with_part(&mut self, path: String, write: impl FnOnce(&mut Self, Node<'_>) -> String) -> String {
        let text = self.package.read_xml(&path).unwrap_or_default();
        let (Ok(document), Ok(part)) = (Document::parse(text.trim_start()), Part::open(self.package, path))
        else {
            self.missing.insert("damaged parts");
            return String::new();
        };
        let outer = std::mem::replace(&mut self.part, part);
        let html = write(self, document.root_element());
        self.part = outer;
        html
    }

    fn notes(&mut self, path: String, notes: &Notes) -> String {
        if notes.cited.is_empty() {
            return String::new();
        }
        self.with_part(path, |writer, root| {
            let mut by_id: HashMap<_, _> =
                root.children().filter_map(|note| Some((attribute(note, "id")?, note))).collect();
            let mut html = String::new();
            for (id, label) in &notes.cited {
                let Some(note) = by_id.remove(id.as_str()) else { continue };
                let text = writer.blocks(note, true);
                html += &format!("<p>{label} {}", text.trim_prefix("<p>"));
            }
            html
        })
    }

    /// The different headers or footers of all sections.
    fn margins(&mut self, main: &Part, body: Node<'_>, reference: &str) -> String {
        let paths: BTreeSet<_> =
            descendants(body, reference).filter_map(|it| main.path_of(attribute(it, "id")?)).collect();
        let mut texts = Vec::new();
        for path in paths {
            let text = self.with_part(path, |writer, root| writer.blocks(root, true));
            if !texts.contains(&text) {
                texts.push(text);
            }
        }
        texts.concat()
    }
}
