package table

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/xuri/excelize/v2"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// workbookReader reads the sheets of an .xlsx file.
type workbookReader struct {
	file *excelize.File
	// omitted is the reason why a sheet was left out of the file, or nil if none was.
	omitted  error
	from1904 bool          // dates count from 1904 instead of 1900
	styles   map[int]style // by style ID
	limitUsage
}

// style holds the properties of a number format that affect how a number is interpreted.
type style struct {
	date   bool
	digits int // minimum width, padded with zeros
}

// readXLSX returns the worksheets of an .xlsx workbook. The argument chosen says which sheets the
// user wants to be read or ignored. Ignored sheets are returned without their rows.
func readXLSX(data []byte, chosen map[string]bool) ([]sheet, error) {
	var checked bytes.Buffer
	omitted, err := copyCheckedParts(&checked, data)
	if err != nil {
		return nil, err
	}
	// With these limits, excelize creates no temporary files, so the file need not be closed.
	f, err := excelize.OpenReader(&checked, excelize.Options{RawCellValue: true, UnzipSizeLimit: MaxSize, UnzipXMLSizeLimit: MaxSize})
	if err != nil {
		return nil, fmt.Errorf("the file is not an .xlsx workbook (%w); save it as .xlsx, or as CSV UTF-8", err)
	}
	properties, err := f.GetWorkbookProps()
	if err != nil {
		return nil, err
	}
	names := f.GetSheetList()
	if len(names) > maxSheets {
		return nil, limitError(maxSheets, "sheets")
	}
	b := &workbookReader{file: f, omitted: omitted, from1904: properties.Date1904 != nil && *properties.Date1904, styles: map[int]style{}}
	var out, hidden []sheet
	for _, name := range names {
		read, isChosen := chosen[name]
		visible, err := f.GetSheetVisible(name)
		switch {
		case isChosen && !read:
			out = append(out, sheet{name: name, ignored: true})
		case !read && !visible && err == nil:
			hidden = append(hidden, sheet{name: name, hidden: true})
		default:
			rows, err := b.readSheet(name)
			if err != nil {
				return nil, fmt.Errorf("sheet %q: %w; to leave the sheet out, add --sheet %s", name, err, shellWord(name+"=ignore"))
			}
			out = append(out, sheet{name: name, rows: rows})
		}
	}
	// Hidden sheets come last, so that neither their size nor their faults keep an import from
	// protecting the links on the other sheets.
	for i := range hidden {
		hidden[i].rows, hidden[i].err = b.readSheet(hidden[i].name)
	}
	return append(out, hidden...), nil
}

func (b *workbookReader) readSheet(name string) ([][]cell, error) {
	defer b.file.Sheet.Clear() // Only one parsed sheet is kept in memory.
	all, err := b.file.Rows(name)
	if _, missing := errors.AsType[excelize.ErrSheetNotExist](err); missing {
		return nil, cmp.Or(b.omitted, errors.New("the sheet is missing from the workbook; the file may be incomplete"))
	}
	if err != nil {
		return nil, err
	}
	var rows [][]cell
	for index := 0; all.Next(); index++ {
		row, err := b.readRow(name, index, all)
		if err == nil {
			rows, err = b.appendRow(rows, index, row)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(rows) == 0 { // Sheets of other kinds, such as charts, have no cells to merge.
		return nil, all.Error()
	}
	merged, err := b.file.GetMergeCells(name, true)
	for _, m := range merged {
		// GetMergeCells has validated the references.
		column, first, _ := excelize.CellNameToCoordinates(m.GetStartAxis())
		_, last, _ := excelize.CellNameToCoordinates(m.GetEndAxis())
		if first <= min(last, len(rows)) && cellAt(rows[first-1], column-1).text != "" {
			b.fillMergedCell(rows[first-1:min(last, len(rows))], column-1)
		}
	}
	return rows, cmp.Or(err, all.Error(), b.err())
}

// readRow returns the current row of all, which has the given index, up to its last value.
func (b *workbookReader) readRow(sheet string, index int, all *excelize.Rows) ([]cell, error) {
	values, err := all.Columns()
	if err != nil {
		return nil, err
	}
	var row []cell
	for column, value := range values {
		c := cell{text: cleanCellText(strings.ReplaceAll(value, "\r", ""))}
		if c.text == "" {
			continue
		}
		// Looking up a cell's type is slow, so it is done only for what may be a number or a date.
		if strings.Trim(value, "0123456789+-.eE:TZ") == "" {
			if c, err = b.interpretValue(sheet, columnLetters(column)+strconv.Itoa(index+1), value); err != nil {
				return nil, err
			}
		}
		row = append(row, make([]cell, column-len(row))...)
		row = append(row, c)
	}
	return row, nil
}

// interpretValue converts the stored value of the cell at the given place, such as B7, to text. It
// applies date formats and leading zeros to numbers.
func (b *workbookReader) interpretValue(sheet, place, value string) (cell, error) {
	kind, err := b.file.GetCellType(sheet, place)
	n, notNumber := strconv.ParseFloat(value, 64)
	if notNumber != nil || kind != excelize.CellTypeNumber && kind != excelize.CellTypeUnset {
		return cell{text: value, date: kind == excelize.CellTypeDate}, err
	}
	id, err := b.file.GetCellStyle(sheet, place)
	s, known := b.styles[id]
	if !known {
		if format, err := b.file.GetStyle(id); err == nil { // A workbook need not have styles.
			s = parseNumberFormat(format)
		}
		b.styles[id] = s
	}
	switch {
	case s.date && math.Abs(n) < 3e6: // The bound restricts dates to about the year 9999.
		day, _ := excelize.ExcelDateToTime(math.Abs(n), b.from1904) // Only negative numbers fail.
		return cell{text: day.Format(time.DateOnly), date: true}, err
	case n == math.Trunc(n) && math.Abs(n) < 1e15:
		return cell{text: fmt.Sprintf("%0*d", s.digits, int64(n))}, err
	}
	return cell{text: value, fraction: true}, err
}

// formatLiteralsPattern matches the literal text, colours and conditions in a number format.
//
//nolint:gochecknoglobals // Compiled once, and never written to.
var formatLiteralsPattern = spelling.Pattern(`"[^"]*"|\\.|_.|\*.|\[[^\]]*\]`)

// parseNumberFormat returns the style of a number format. Built-in formats have only an ID, and no
// code (ECMA-376 part 1, section 18.8.30).
func parseNumberFormat(format *excelize.Style) style {
	if format.CustomNumFmt == nil {
		between := func(low, high int) bool { return format.NumFmt >= low && format.NumFmt <= high }
		return style{date: between(14, 22) || between(27, 36) || between(45, 47) || between(50, 58)}
	}
	code := formatLiteralsPattern().ReplaceAllString(*format.CustomNumFmt, "")
	if code != "" && strings.Trim(code, "0") == "" {
		return style{digits: min(len(code), 255)}
	}
	return style{date: strings.ContainsAny(strings.ToLower(code), "dmyhs") && !strings.EqualFold(code, "general")}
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
