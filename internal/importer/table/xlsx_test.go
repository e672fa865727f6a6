package table

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// sheetXML is the content of a test workbook's sheet.
type sheetXML struct {
	rows, merged string
	hidden       bool
}

// pack returns an XLSX file with the given shared strings, and the sheets S1, S2 and so on. The
// styles 1 and 3 are dates, and the style 2 pads numbers to five digits.
func pack(t testing.TB, sharedStrings string, sheets ...sheetXML) []byte {
	t.Helper()
	const (
		main          = `xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"`
		relationships = `<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">%s</Relationships>`
		kinds         = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
	)
	files := map[string]string{
		"_rels/.rels":          fmt.Sprintf(relationships, `<Relationship Id="r1" Type="`+kinds+`/officeDocument" Target="xl/workbook.xml"/>`),
		"xl/sharedStrings.xml": "<sst " + main + ">" + sharedStrings + "</sst>",
		"xl/styles.xml": "<styleSheet " + main + `><numFmts><numFmt numFmtId="164" formatCode="dd/mm/yyyy"/><numFmt numFmtId="165" formatCode="00000"/></numFmts>` +
			`<cellXfs><xf numFmtId="0"/><xf numFmtId="164"/><xf numFmtId="165"/><xf numFmtId="14"/></cellXfs></styleSheet>`,
	}
	var list, parts strings.Builder
	for i, s := range sheets {
		state := "visible"
		if s.hidden {
			state = "hidden"
		}
		files[fmt.Sprintf("xl/worksheets/sheet%d.xml", i+1)] = fmt.Sprintf("<worksheet %s><sheetData>%s</sheetData><mergeCells>%s</mergeCells></worksheet>", main, s.rows, s.merged)
		fmt.Fprintf(&list, `<sheet name="S%d" sheetId="%[1]d" r:id="s%[1]d" state="%s"/>`, i+1, state)
		fmt.Fprintf(&parts, `<Relationship Id="s%d" Type="%s/worksheet" Target="worksheets/sheet%[1]d.xml"/>`, i+1, kinds)
	}
	files["xl/workbook.xml"] = fmt.Sprintf(`<workbook %s xmlns:r="%s"><sheets>%s</sheets></workbook>`, main, kinds, list.String())
	files["xl/_rels/workbook.xml.rels"] = fmt.Sprintf(relationships, parts.String())
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, text := range files {
		w, err := z.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write([]byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// workbook returns an XLSX file with one sheet for each semicolon-separated table. merged is a
// range of merged cells in the first sheet, or empty. A cell of the form #N is a date with the
// serial number N. A table that starts with "hidden:" is on a hidden sheet.
func workbook(t testing.TB, merged string, tables ...string) []byte {
	t.Helper()
	var texts strings.Builder
	var sheets []sheetXML
	n := 0
	for _, text := range tables {
		text, hidden := strings.CutPrefix(text, "hidden:")
		var rows strings.Builder
		for r, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
			fmt.Fprintf(&rows, `<row r="%d">`, r+1)
			for c, value := range strings.Split(line, ";") {
				if days, ok := strings.CutPrefix(value, "#"); ok {
					fmt.Fprintf(&rows, `<c r="%s%d" s="1"><v>%s</v></c>`, columnLetters(c), r+1, days)
				} else if value != "" {
					fmt.Fprintf(&rows, `<c r="%s%d" t="s"><v>%d</v></c>`, columnLetters(c), r+1, n)
					fmt.Fprintf(&texts, "<si><t>%s</t></si>", value)
					n++
				}
			}
			rows.WriteString("</row>")
		}
		sheets = append(sheets, sheetXML{rows: rows.String(), hidden: hidden})
	}
	if merged != "" {
		sheets[0].merged = fmt.Sprintf(`<mergeCell ref="%s"/>`, merged)
	}
	return pack(t, texts.String(), sheets...)
}

// TestWorkbookCellsKeepTheirMeaning checks how each type of cell is converted to text.
func TestWorkbookCellsKeepTheirMeaning(t *testing.T) {
	for _, row := range []struct {
		name, xml string
		want      cell
	}{
		{"a whole number", `<c><v>1E+9</v></c>`, cell{text: "1000000000"}},
		{"a fraction", `<c><v>2.048</v></c>`, cell{text: "2.048", fraction: true}},
		{"text that looks like a fraction", `<c t="s"><v>0</v></c>`, cell{text: "2.048"}},
		{"leading zeros", `<c s="2"><v>42</v></c>`, cell{text: "00042"}},
		{"a date in a custom format", `<c s="1"><v>45000</v></c>`, cell{text: "2023-03-15", date: true}},
		{"a date in a built-in format", `<c s="3"><v>45000</v></c>`, cell{text: "2023-03-15", date: true}},
		{"an ISO date", `<c t="d"><v>2023-03-15</v></c>`, cell{text: "2023-03-15", date: true}},
		{"runs of text", `<c t="inlineStr"><is><r><t>a_x000D_</t></r><r><t>b</t></r></is></c>`, cell{text: "ab"}},
		{"a formula's result", `<c t="str"><f>B1</f><v>pe1</v></c>`, cell{text: "pe1"}},
	} {
		sheets, err := readSheets(pack(t, "<si><t>2.048</t></si>", sheetXML{rows: `<row r="2">` + row.xml + "</row>"}), Options{})
		if err != nil {
			t.Fatalf("%s: %v", row.name, err)
		}
		if diff := cmp.Diff([][]cell{nil, {row.want}}, sheets[0].rows, cmp.AllowUnexported(cell{})); diff != "" {
			t.Errorf("%s: rows (-want +got):\n%s", row.name, diff)
		}
	}
}

// TestOversizedOrMalformedSheetIsRejected checks that readSheets rejects malformed sheets, and a
// small file that expands enormously before memory is exhausted. Such a sheet must not keep the
// other sheets from being read if the user ignores it.
func TestOversizedOrMalformedSheetIsRejected(t *testing.T) {
	for name, row := range map[string]struct {
		sheet sheetXML
		want  string
	}{
		"much text":       {sheetXML{rows: strings.Repeat(" ", MaxSize+1)}, "unpacks to more than"},
		"empty cells":     {sheetXML{rows: "<row>" + strings.Repeat("<c/>", maxElements) + "</row>"}, "XML elements"},
		"no result":       {sheetXML{rows: `<row r="1"><c r="A1"><f>B1</f><v></v></c></row>`}, "cell A1 has a formula without its result"},
		"invalid XML":     {sheetXML{rows: `<row r="1"><c r="A1"><v>1</v></c></row><row r="2"><c>&</c></row>`}, "the file may be incomplete"},
		"far rows":        {sheetXML{rows: `<row r="1048577"><c r="A1048577"><v>1</v></c></row>`}, "is out of order"},
		"far columns":     {sheetXML{rows: `<row r="1"><c r="XFD1"><v>1</v></c></row>`}, "more than 1024 columns"},
		"many wide rows":  {sheetXML{rows: strings.Repeat(`<row><c r="XFD1"/></row>`, 200)}, "including the empty ones"},
		"unnumbered rows": {sheetXML{rows: strings.Repeat(`<row/>`, maxIrregular+1)}, "unnumbered rows"},
		"merged ranges":   {sheetXML{merged: strings.Repeat(`<mergeCell ref="A1:A2"/>`, maxIrregular+1)}, "merged ranges"},
	} {
		t.Run(name, func(t *testing.T) {
			data := pack(t, "", row.sheet, sheetXML{rows: `<row r="1"><c r="A1"><v>1</v></c></row>`})
			if _, err := readSheets(data, Options{}); err == nil || !strings.Contains(err.Error(), row.want) {
				t.Errorf("readSheets() error = %v, want %q", err, row.want)
			}
			sheets, err := readSheets(data, Options{Sheets: map[string]bool{"S1": false}})
			if err != nil || len(sheets) != 2 || len(sheets[1].rows) != 1 {
				t.Errorf("readSheets() without the sheet = %v, %v; want the row of the other sheet", sheets, err)
			}
		})
	}
}

// TestEmptyRowsOfAllSheetsCountTogether checks that a small workbook cannot make excelize allocate a
// million rows for each of its sheets.
func TestEmptyRowsOfAllSheetsCountTogether(t *testing.T) {
	sheets := slices.Repeat([]sheetXML{{rows: `<row r="1048576"/>`}}, 4)
	omitted, err := copyCheckedParts(io.Discard, pack(t, "", sheets...))
	if err != nil || omitted == nil || !strings.Contains(omitted.Error(), "rows, including the empty ones") {
		t.Errorf("copyCheckedParts() = %v, %v; want a sheet to be omitted for its rows", omitted, err)
	}
}
