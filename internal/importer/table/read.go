package table

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// sheet holds the cells of one worksheet or text file. It includes empty rows, so that row indexes
// match those in the spreadsheet program.
type sheet struct {
	name string // empty for a text file
	rows [][]cell
	// invalidLine is the first line of a text file that is not UTF-8, or 0.
	invalidLine int

	hidden  bool  // A hidden sheet is read only on request.
	ignored bool  // The user has left the sheet out, so it has no rows.
	err     error // This is why a hidden sheet could not be parsed.
}

// cell holds the text of a cell, and the type that the spreadsheet program gave it.
type cell struct {
	text string
	// date is true if the spreadsheet stored the value as a date. The text is then that date, not
	// the original input.
	date bool
	// fraction is true if text is a number in the workbook's storage format, which uses a decimal
	// point.
	fraction bool
}

// cellAt returns row[i], or an empty cell if i is out of range.
func cellAt(row []cell, i int) cell {
	if i < 0 || i >= len(row) {
		return cell{}
	}
	return row[i]
}

// readSheets parses data as an .xlsx workbook or as delimited text, depending on its content.
func readSheets(data []byte, o Options) ([]sheet, error) {
	switch {
	case bytes.HasPrefix(data, []byte("PK\x03\x04")):
		return readXLSX(data, o.Sheets)
	case bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")):
		return nil, errors.New("the file is an Excel 97-2003 or password-protected workbook; save it as .xlsx without a password, or as CSV UTF-8")
	}
	text := string(strict.DecodeUnicode(data))
	if strings.Contains(text, "\x00") {
		return nil, errors.New("the file is not a text file; save the table as .xlsx, or as CSV UTF-8")
	}
	text = strings.ReplaceAll(text, "\r\n", "\n")
	text = strings.ReplaceAll(text, "\r", "\n") // Excel for Mac ends lines with a carriage return.
	rows, err := readDelimited(text, o.Columns)
	return []sheet{{rows: rows, invalidLine: firstInvalidLine(text)}}, err
}

// firstInvalidLine returns the number of the first line that is not valid UTF-8, or 0.
func firstInvalidLine(text string) int {
	number := 0
	for line := range strings.Lines(text) {
		number++
		if !utf8.ValidString(line) {
			return number
		}
	}
	return 0
}

// readDelimited splits text into cells. It picks the separator that yields the most recognised
// column titles.
func readDelimited(text string, mapped map[string]Field) ([][]cell, error) {
	separators := []rune{';', '\t', ',', '|'}
	skipped := 0
	if first, rest, _ := strings.Cut(text, "\n"); strings.HasPrefix(strings.ToLower(first), "sep=") && len(first) > 4 {
		// Excel's "sep=" line specifies the separator.
		separators = []rune(first[4:])[:1]
		text = rest
		skipped = 1
	}
	best, most := separators[0], -1
	for _, sep := range separators {
		rows, err := parseCSV(text, sep, skipped, maxHeaderSearchRows)
		// The factor 4 makes one recognised title outweigh the two bonuses below together.
		score := 4 * len(findHeader(rows, mapped).columns)
		if err == nil {
			score++
		}
		if len(rows) > 0 && len(rows[len(rows)-1]) > 1 {
			score += 2
		}
		if score > most {
			best, most = sep, score
		}
	}
	return parseCSV(text, best, skipped, math.MaxInt)
}

// parseCSV parses at most limit records from text, whose cells are separated by sep. The argument
// skipped is the number of lines that were removed from the start of the file. Rows are numbered as
// in a spreadsheet, where a record with embedded line breaks is one row. On error it also returns
// the rows read so far.
func parseCSV(text string, sep rune, skipped, limit int) ([][]cell, error) {
	in := &io.LimitedReader{R: strings.NewReader(text)}
	r := csv.NewReader(in)
	r.Comma = sep
	r.FieldsPerRecord = -1
	r.ReuseRecord = true
	var rows [][]cell
	var used limitUsage
	inside := 0 // This counts the line breaks inside cells so far.
	for range limit {
		rest := text[r.InputOffset():]
		// The CSV reader skips empty lines, so they do not count against the limit.
		in.N = int64(maxRecord + len(rest) - len(strings.TrimLeft(rest, "\n")))
		fields, err := r.Read()
		if e, ok := errors.AsType[*csv.ParseError](err); ok {
			return rows, fmt.Errorf("line %d: a quotation mark is unclosed or appears inside a cell; "+
				"double the quotation mark (\"\") and put the cell in quotation marks", e.StartLine+skipped)
		}
		if in.N <= 0 {
			return rows, limitError(maxRecord>>20, "MiB in one row")
		}
		if err != nil { // The input has ended.
			break
		}
		line, _ := r.FieldPos(0)
		index := line - inside + skipped - 1
		width := 0
		for i, f := range fields {
			if f == "" {
				continue
			}
			inside += strings.Count(f, "\n")
			fields[i] = cleanCellText(f)
			if fields[i] != "" {
				width = i + 1
			}
		}
		row := make([]cell, width)
		for i := range row {
			row[i].text = fields[i]
		}
		more, err := used.appendRow(rows, index, row)
		if err != nil {
			return rows, err
		}
		rows = more
	}
	return rows, nil
}

// cleanCellText removes spreadsheet artefacts from s: surrounding white space, zero-width
// characters, and the leading apostrophe or ="…" wrapper that forces a value to be text. It also
// converts no-break spaces to plain spaces.
func cleanCellText(s string) string {
	s = strings.TrimSpace(strings.Map(func(c rune) rune {
		switch c {
		case '\u00a0', '\u202f':
			return ' '
		case '\u200b', '\ufeff':
			return -1
		}
		return c
	}, s))
	if inner, ok := strings.CutPrefix(s, `="`); ok && strings.HasSuffix(inner, `"`) {
		s = strings.TrimSuffix(inner, `"`)
	}
	return strings.TrimPrefix(s, "'")
}
