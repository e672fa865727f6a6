package table

import (
	"archive/zip"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// workbookReader holds the state of reading an .xlsx file (ECMA-376 part 1, section 18).
type workbookReader struct {
	files          map[string]*zip.File
	remainingBytes uint64 // bytes that may still be unpacked
	elements       int

	sharedStrings []string
	styles        []style // indexed by a cell's style attribute
	epoch         time.Time
	limitUsage
}

// style holds the properties of a number format that affect how a number is interpreted.
type style struct {
	date   bool
	digits int // minimum width, padded with zeros
}

// These types decode the elements of the workbook's XML parts that the import needs.
type (
	workbookXML struct {
		Properties struct {
			From1904 string `xml:"date1904,attr"`
		} `xml:"workbookPr"`
		Sheets []struct {
			Name  string `xml:"name,attr"`
			ID    string `xml:"id,attr"` // ID of the sheet's relationship
			State string `xml:"state,attr"`
		} `xml:"sheets>sheet"`
	}
	relationshipsXML struct {
		List []struct {
			ID     string `xml:"Id,attr"`
			Type   string `xml:"Type,attr"`
			Target string `xml:"Target,attr"`
		} `xml:"Relationship"`
	}
	textXML struct {
		Text string   `xml:"t"`
		Runs []string `xml:"r>t"`
	}
	stringsXML struct {
		Items []textXML `xml:"si"`
	}
	stylesXML struct {
		Formats []struct {
			ID   int    `xml:"numFmtId,attr"`
			Code string `xml:"formatCode,attr"`
		} `xml:"numFmts>numFmt"`
		Cells []struct {
			Format int `xml:"numFmtId,attr"`
		} `xml:"cellXfs>xf"`
	}
	cellXML struct {
		Place  string  `xml:"r,attr"`
		Type   string  `xml:"t,attr"`
		Style  int     `xml:"s,attr"`
		Value  string  `xml:"v"`
		Inline textXML `xml:"is"`
		// Formula is non-nil if the cell has a formula. Its result is missing from Value if the
		// file was written by a program that does not calculate formulas.
		Formula *struct{} `xml:"f"`

		column int
	}
	cellsXML struct {
		filled []cellXML
		// next is the column to use for a cell without an explicit reference.
		next int
	}
	rowXML struct {
		Number int      `xml:"r,attr"`
		Cells  cellsXML `xml:"c"`
	}
	sheetXML struct {
		Rows   []rowXML `xml:"sheetData>row"`
		Merged []struct {
			Range string `xml:"ref,attr"`
		} `xml:"mergeCells>mergeCell"`
	}
)

// UnmarshalXML decodes one cell and appends it to the row, unless the cell is empty. It implements
// xml.Unmarshaler.
func (row *cellsXML) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	c := cellXML{column: row.next}
	ok := true
	if err := d.DecodeElement(&c, &start); err != nil {
		return err
	}
	if c.Place != "" {
		c.column, _, ok = parseCellReference(c.Place)
	}
	switch row.next = c.column + 1; {
	case c.Formula != nil && c.Type == "" && c.Value == "":
		return cellError(fmt.Sprintf("cell %s has a formula without its result; open the file in a spreadsheet, and save it again", spelling.Short(c.Place)))
	case c.Value == "" && c.Inline.String() == "":
	case !ok || c.column >= maxColumns || len(row.filled) >= maxColumns:
		return cellError(fmt.Sprintf("cell %q is beyond column %s; move the table to the left", spelling.Short(c.Place), columnLetters(maxColumns-1)))
	default:
		row.filled = append(row.filled, c)
	}
	return nil
}

// cellError reports invalid content in a cell whose XML is well-formed.
type cellError string

func (e cellError) Error() string { return string(e) }

// readXLSX returns the worksheets of an .xlsx workbook. The argument chosen says which sheets the
// user wants to be read or ignored. Ignored sheets are returned without their rows.
func readXLSX(data []byte, chosen map[string]bool) ([]sheet, error) {
	z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, fmt.Errorf("cannot open the workbook (the file may be incomplete): %w", err)
	}
	b := &workbookReader{files: map[string]*zip.File{}, remainingBytes: MaxSize, epoch: time.Date(1899, 12, 30, 0, 0, 0, 0, time.UTC)}
	for _, f := range z.File {
		b.files[strings.TrimPrefix(f.Name, "/")] = f
	}
	var top relationshipsXML
	if err := b.readPart("_rels/.rels", &top); err != nil {
		return nil, err
	}
	name := top.partPath("officeDocument", "")
	if b.files[name] == nil || !strings.HasSuffix(name, ".xml") {
		return nil, errors.New("the file is not an .xlsx workbook; save it as .xlsx, or as CSV UTF-8")
	}
	var w workbookXML
	var parts relationshipsXML
	if err := errors.Join(b.readPart(name, &w), b.readPart(path.Join(path.Dir(name), "_rels", path.Base(name)+".rels"), &parts)); err != nil {
		return nil, err
	}
	if len(w.Sheets) > maxSheets {
		return nil, limitError(maxSheets, "sheets")
	}
	if w.Properties.From1904 == "1" || w.Properties.From1904 == "true" {
		b.epoch = time.Date(1904, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	if err := b.readStringsAndStyles(parts, path.Dir(name)); err != nil {
		return nil, err
	}
	var out, hidden []sheet
	var hiddenParts []string
	for _, s := range w.Sheets {
		at := ""
		for _, r := range parts.List {
			if r.ID == s.ID {
				at = resolvePartPath(path.Dir(name), r.Target)
			}
		}
		if !strings.Contains(at, "worksheets/") { // Skip other kinds of sheet, such as charts.
			continue
		}
		read, isChosen := chosen[s.Name]
		if isChosen && !read {
			out = append(out, sheet{name: s.Name, ignored: true})
			continue
		}
		if !read && s.State != "" && s.State != "visible" {
			hidden = append(hidden, sheet{name: s.Name, hidden: true})
			hiddenParts = append(hiddenParts, at)
			continue
		}
		rows, err := b.readSheet(at)
		if err != nil {
			return nil, fmt.Errorf("sheet %q: %w; to leave the sheet out, add --sheet %s", s.Name, err, shellWord(s.Name+"=ignore"))
		}
		out = append(out, sheet{name: s.Name, rows: rows})
	}
	// Hidden sheets come last, so that neither their size nor their faults keep an import from
	// protecting the links on the other sheets.
	for i, at := range hiddenParts {
		hidden[i].rows, hidden[i].err = b.readSheet(at)
	}
	return append(out, hidden...), nil
}

// partPath returns the path of the first related part of the given kind, or an empty string. A
// relative target is resolved against dir.
func (r relationshipsXML) partPath(kind, dir string) string {
	for _, one := range r.List {
		if strings.HasSuffix(one.Type, "/"+kind) {
			return resolvePartPath(dir, one.Target)
		}
	}
	return ""
}

func resolvePartPath(dir, target string) string {
	if whole, ok := strings.CutPrefix(target, "/"); ok {
		return whole
	}
	return path.Join(dir, target)
}

// readPart unpacks the named part of the workbook within the size limits, and decodes its XML into
// the argument out. If the part does not exist, it decodes nothing and returns nil.
func (b *workbookReader) readPart(name string, out any) error {
	f := b.files[name]
	if f == nil {
		return nil
	}
	if f.UncompressedSize64 > b.remainingBytes {
		// The stated size is reliable, because the zip reader fails if a file exceeds it.
		return fmt.Errorf("the workbook unpacks to more than %d MiB; save a file with only the customer table", MaxSize>>20)
	}
	b.remainingBytes -= f.UncompressedSize64
	r, err := f.Open()
	if err != nil {
		return fmt.Errorf("cannot unpack %q: %w", name, err)
	}
	defer r.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("cannot unpack %q (the file may be incomplete): %w", name, err)
	}
	b.elements += bytes.Count(data, []byte("<")) - bytes.Count(data, []byte("</"))
	if b.elements > maxElements {
		return limitError(maxElements, "cells and other XML elements")
	}
	for tag := range bytes.SplitSeq(data, []byte("<")) {
		if len(tag) > maxRecord {
			return limitError(maxRecord>>20, "MiB in one XML element")
		}
	}
	err = xml.Unmarshal(data, out)
	if _, ok := errors.AsType[cellError](err); ok {
		return err
	}
	if err != nil {
		return fmt.Errorf("cannot read %q in the workbook (the file may be incomplete): %w", name, err)
	}
	return nil
}

// readStringsAndStyles reads the shared strings and the number formats, which apply to all sheets.
func (b *workbookReader) readStringsAndStyles(parts relationshipsXML, dir string) error {
	var texts stringsXML
	var styles stylesXML
	if err := errors.Join(b.readPart(parts.partPath("sharedStrings", dir), &texts), b.readPart(parts.partPath("styles", dir), &styles)); err != nil {
		return err
	}
	for _, t := range texts.Items {
		b.sharedStrings = append(b.sharedStrings, cleanCellText(t.String()))
	}
	custom := map[int]style{}
	for _, f := range styles.Formats {
		custom[f.ID] = parseNumberFormat(f.ID, f.Code)
	}
	for _, c := range styles.Cells {
		s, ok := custom[c.Format]
		if !ok {
			s = parseNumberFormat(c.Format, "")
		}
		b.styles = append(b.styles, s)
	}
	return nil
}

// String returns the concatenated text, without the "_x000D_" escapes that Excel writes for
// carriage returns.
func (t textXML) String() string {
	return strings.ReplaceAll(t.Text+strings.Join(t.Runs, ""), "_x000D_", "")
}

// formatLiteralsPattern matches the literal text, colours and conditions in a number format.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var formatLiteralsPattern = spelling.Pattern(`"[^"]*"|\\.|_.|\*.|\[[^\]]*\]`)

// parseNumberFormat returns the style of a number format. Built-in formats, whose IDs are below
// 164, have no code in the file (ECMA-376 part 1, section 18.8.30).
func parseNumberFormat(id int, code string) style {
	if code == "" {
		between := func(low, high int) bool { return id >= low && id <= high }
		return style{date: between(14, 22) || between(27, 36) || between(45, 47) || between(50, 58)}
	}
	code = formatLiteralsPattern().ReplaceAllString(code, "")
	if code != "" && strings.Trim(code, "0") == "" {
		return style{digits: min(len(code), 255)}
	}
	return style{date: strings.ContainsAny(strings.ToLower(code), "dmyhs") && !strings.EqualFold(code, "general")}
}

func (b *workbookReader) readSheet(name string) ([][]cell, error) {
	var s sheetXML
	if b.files[name] == nil {
		return nil, errors.New("the sheet is missing from the workbook; the file may be incomplete")
	}
	if err := b.readPart(name, &s); err != nil {
		return nil, err
	}
	var rows [][]cell
	for _, r := range s.Rows {
		number := r.Number - 1
		if r.Number == 0 { // Some programs omit row numbers.
			number = len(rows)
		}
		if number < len(rows) || number >= 1<<20 {
			return nil, fmt.Errorf("row %d is out of order; open the file in a spreadsheet, and save it again", r.Number)
		}
		var row []cell
		for _, c := range r.Cells.filled {
			if value := b.decodeCell(c); value.text != "" {
				row = append(row, make([]cell, max(c.column+1-len(row), 0))...)
				row[c.column] = value
			}
		}
		var err error
		if rows, err = b.appendRow(rows, number, row); err != nil {
			return nil, err
		}
	}
	for _, m := range s.Merged {
		from, to, _ := strings.Cut(m.Range, ":")
		column, first, ok := parseCellReference(from)
		_, last, good := parseCellReference(to)
		validRange := ok && good && first <= last
		if validRange && first < len(rows) && cellAt(rows[first], column).text != "" {
			b.fillMergedCell(rows[first:min(last+1, len(rows))], column)
		}
	}
	return rows, b.err()
}

// fillMergedCell copies the value of a vertically merged cell from rows[0] into the following rows.
// It stops at the first cell that already has a value.
func (b *workbookReader) fillMergedCell(rows [][]cell, column int) {
	for i := 1; i < len(rows) && cellAt(rows[i], column).text == "" && b.err() == nil; i++ {
		b.countCell(rows[0][column])
		if len(rows[i]) == 0 {
			b.rows++
		}
		for len(rows[i]) <= column {
			rows[i] = append(rows[i], cell{})
			b.cells++
		}
		rows[i][column] = rows[0][column]
	}
}

// parseCellReference converts a reference such as "AB17" to zero-based column and row indexes.
func parseCellReference(name string) (column, row int, ok bool) {
	digits := strings.TrimLeft(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ")
	for _, c := range name[:min(len(name)-len(digits), 4)] {
		column = column*26 + int(c-'A') + 1
	}
	row, err := strconv.Atoi(digits)
	return column - 1, row - 1, err == nil && column > 0 && row > 0
}

// decodeCell converts c to text. It resolves shared strings, and applies date formats and leading
// zeros to numbers.
func (b *workbookReader) decodeCell(c cellXML) cell {
	switch c.Type {
	case "s":
		if i, err := strconv.Atoi(c.Value); err == nil && i >= 0 && i < len(b.sharedStrings) {
			return cell{text: b.sharedStrings[i]}
		}
		return cell{}
	case "inlineStr":
		return cell{text: cleanCellText(c.Inline.String())}
	case "d":
		return cell{text: c.Value, date: c.Value != ""}
	case "", "n":
	default: // The remaining types are formula results, booleans and errors.
		return cell{text: cleanCellText(c.Value)}
	}
	n, err := strconv.ParseFloat(c.Value, 64)
	if err != nil {
		return cell{text: cleanCellText(c.Value)}
	}
	var s style
	if c.Style >= 0 && c.Style < len(b.styles) {
		s = b.styles[c.Style]
	}
	switch {
	case s.date && math.Abs(n) < 3e6: // The bound restricts dates to about the year 9999.
		return cell{text: b.epoch.AddDate(0, 0, int(n)).Format(time.DateOnly), date: true}
	case n == math.Trunc(n) && math.Abs(n) < 1e15:
		return cell{text: fmt.Sprintf("%0*d", s.digits, int64(n))}
	}
	return cell{text: c.Value, fraction: true}
}
