"""The text of PDF and Office files."""

import io
import re
import zipfile

from kit import Response, Site
from render.harness import crawl

SENTENCE = "The pump moves water from the lower tank to the upper one, and stops when the float reaches the mark."
SCHEMAS = "http://schemas.openxmlformats.org"


def pdf(*pages, font="<</Type/Font/Subtype/Type1/BaseFont/Helvetica/Encoding/WinAnsiEncoding>>", extra=()):
    """Each page is a content stream, with the fonts H and C (Courier)."""
    first = 5 + len(extra)
    kids = " ".join(f"{first + 2 * n} 0 R" for n in range(len(pages)))
    objects = ["<</Type/Catalog/Pages 2 0 R>>", f"<</Type/Pages/Count {len(pages)}/Kids[{kids}]>>", font]
    objects += ["<</Type/Font/Subtype/Type1/BaseFont/Courier/Encoding/WinAnsiEncoding>>", *extra]
    for text in pages:
        frame = "/Parent 2 0 R/MediaBox[0 0 595 842]/Resources<</Font<</H 3 0 R/C 4 0 R>>>>"
        objects += [f"<</Type/Page{frame}/Contents {len(objects) + 2} 0 R>>", stream(text)]
    body, table = "%PDF-1.4\n", f"xref\n0 {len(objects) + 1}\n0000000000 65535 f \n"
    for number, text in enumerate(objects, 1):
        table += f"{len(body):010} 00000 n \n"
        body += f"{number} 0 obj\n{text}\nendobj\n"
    return f"{body}{table}trailer\n<</Size {len(objects) + 1}/Root 1 0 R>>\nstartxref\n{len(body)}\n%%EOF\n"


def stream(text):
    return f"<</Length {len(text)}>>\nstream\n{text}\nendstream"


def put(x, y, text, font="H"):
    return f"BT /{font} 10 Tf {x} {y} Td ({text}) Tj ET\n"


PROSE = "".join(put(60, 740 - 12 * n, SENTENCE) for n in range(4))


def read(body, *options, kind="application/octet-stream", content="markdown"):
    site = Site({"/": Response(body, kind)})
    return crawl(site.url(), "--content", content, *options).record(site.url())


def test_commands_keep_their_spaces_and_tables_their_cells():
    commands = ["ln -s pump valve", "CC=gcc ./configure", "make -j install"]
    code = "".join(
        put(60 + 6 * word.start(), 670 - 12 * n, word[0], "C")
        for n, line in enumerate(commands)
        for word in re.finditer(r"\S+", line)
    )
    rows = [("Model", "Flow", "Price"), ("P1", "40", "19.50"), ("P2", "75", "31.00")]
    table = "".join(put(60 + 90 * x, 600 - 14 * y, cell) for y, row in enumerate(rows) for x, cell in enumerate(row))
    content = read(pdf(PROSE + code + table, "")).has(notes=[])["content"]
    assert "```\n" + "\n".join(commands) + "\n```" in content
    assert content.endswith("| Model | Flow | Price |\n| --- | --- | --- |\n| P1 | 40 | 19.50 |\n| P2 | 75 | 31.00 |")


def test_words_of_a_tight_line_stay_apart():
    # As XeTeX writes it: the font has no space, and its glyph 32 is a wide letter.
    font = "<</Type/Font/Subtype/Type0/BaseFont/Serif/Encoding/Identity-H/DescendantFonts[5 0 R]/ToUnicode 6 0 R>>"
    glyphs = "<</Type/Font/Subtype/CIDFontType0/BaseFont/Serif/DW 600/W[32[921]97 122 450]>>"
    cmap = "begincmap 1 begincodespacerange <0000> <FFFF> endcodespacerange "
    cmap += "1 beginbfrange <0061> <007A> <0061> endbfrange endcmap"
    words = "when in doubt send mail to the list"
    line = " -200 ".join(f"<{word.encode('utf-16-be').hex()}>" for word in words.split())
    assert read(pdf(f"BT /H 10 Tf 60 700 Td [{line}] TJ ET", font=font, extra=[glyphs, stream(cmap)]))["content"] == words


def test_main_content_drops_page_numbers():
    file = pdf(*(PROSE + put(280, 40, f"Manual, page {n + 7}") for n in range(3)))
    assert "page 8" in read(file)["content"]
    assert "page" not in read(file, "--main-content")["content"]


def test_word_document():
    file = io.BytesIO()
    kind = "application/vnd.openxmlformats-officedocument.wordprocessingml.document.main+xml"
    parts = {
        "[Content_Types].xml": f"""<Types xmlns="{SCHEMAS}/package/2006/content-types">
            <Override PartName="/word/document.xml" ContentType="{kind}"/></Types>""",
        "word/document.xml": f"""<w:document xmlns:w="{SCHEMAS}/wordprocessingml/2006/main">
            <w:body><w:p><w:r><w:t>{SENTENCE}</w:t></w:r></w:p></w:body></w:document>""",
        "docProps/core.xml": f"""<cp:coreProperties xmlns:cp="{SCHEMAS}/package/2006/metadata/core-properties"
            xmlns:dc="http://purl.org/dc/elements/1.1/"><dc:title>Pumps</dc:title></cp:coreProperties>""",
    }
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    read(file.getvalue()).has(content=SENTENCE, title="Pumps", notes=[])
    read(file.getvalue()[:200], kind=kind.removesuffix(".main+xml")).has(content=None).has_note("cannot read")


def clause(content, mark=""):
    return f'<w:p><w:pPr><w:numPr><w:numId w:val="1"/></w:numPr>{mark}</w:pPr>{content}</w:p>'


def word_list(body, numerals=""):
    names, file = f'xmlns:w="{SCHEMAS}/wordprocessingml/2006/main"', io.BytesIO()
    level = f'<w:lvl w:ilvl="0"><w:start w:val="1"/>{numerals}<w:lvlText w:val="(%1)"/></w:lvl>'
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("[Content_Types].xml", f'<Types xmlns="{SCHEMAS}/package/2006/content-types"/>')
        archive.writestr("word/document.xml", f"<w:document {names}><w:body>{body}</w:body></w:document>")
        lists = f'<w:abstractNum w:abstractNumId="0">{level}</w:abstractNum><w:num w:numId="1"><w:abstractNumId w:val="0"/></w:num>'
        archive.writestr("word/numbering.xml", f"<w:numbering {names}>{lists}</w:numbering>")
    return file.getvalue()


def test_word_labels_that_are_hidden_or_not_stored():
    body = clause("", "<w:rPr><w:vanish/></w:rPr>") + clause('<w:fldSimple w:instr="LISTNUM"/><w:r><w:t>Rent</w:t></w:r>')
    read(word_list(body)).has(content="- (2) Rent").has_note("LISTNUM")


def test_word_labels_in_other_numerals_are_kept_or_noted():
    def labelled(system):
        return read(word_list(clause("<w:r><w:t>Rent</w:t></w:r>"), f'<w:numFmt w:val="{system}"/>'))

    labelled("aiueoFullWidth").has(content="- (ア) Rent", notes=[])
    labelled("decimalFullWidth").has(content="- (1) Rent", notes=[])
    labelled("hebrew1").has(content="- (1) Rent").has_note("other numerals")


def test_other_documents_get_a_note_and_other_files_do_not():
    body = b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\0\0"
    read(body, kind="application/msword").has(content=None).has_note("only PDF, DOCX")
    read(body).has(content=None, notes=[])


def test_a_workbook_that_repeats_a_long_string_is_refused():
    relations = f"{SCHEMAS}/officeDocument/2006/relationships"
    relation = f'<Relationships><Relationship Id="r1" Type="{relations}/{{}}" Target="{{}}"/></Relationships>'
    cells = '<c t="s"><v>0</v></c>' * 3000
    parts = {
        "_rels/.rels": relation.format("officeDocument", "xl/workbook.xml"),
        "xl/workbook.xml": f'<workbook xmlns:r="{relations}"><sheets><sheet name="S" r:id="r1"/></sheets></workbook>',
        "xl/_rels/workbook.xml.rels": relation.format("worksheet", "worksheets/s.xml"),
        "xl/sharedStrings.xml": f"<sst><si><t>{'x' * 2**20}</t></si></sst>",
        "xl/worksheets/s.xml": f"<worksheet><sheetData><row>{cells}</row></sheetData></worksheet>",
    }
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    read(file.getvalue()).has(content=None).has_note("256 MiB")
