package table

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/tidegate/tidegate/internal/config/strict"
)

// sheet is one table as it was saved. Empty rows are there, so that an index is that of the program that shows them.
type sheet struct {
	name string // empty: the file has no sheets
	rows [][]cell

	hidden bool // not read
}

// cell is a text, and what the spreadsheet program took it for.
type cell struct {
	text     string
	date     bool // text is a date in words, whatever was typed
	fraction bool // text is a number as the workbook stores it, with a decimal point
}

// at is a cell of a row, which may be shorter.
func at(row []cell, i int) cell {
	if i < 0 || i >= len(row) {
		return cell{}
	}
	return row[i]
}

// read reads a file by what is in it, whatever its name. Legacy is true for a text whose encoding had to be assumed.
func read(data []byte, mapped map[string]Field) (sheets []sheet, legacy bool, err error) {
	switch {
	case bytes.HasPrefix(data, []byte("PK\x03\x04")):
		sheets, err = readXLSX(data)
		return sheets, false, err
	case bytes.HasPrefix(data, []byte("\xd0\xcf\x11\xe0")):
		return nil, false, errors.New("this is a workbook of Excel 97 to 2003, or one with a password; save it as .xlsx without a password, or as CSV UTF-8")
	}
	data, legacy = strict.Text(data)
	if bytes.IndexByte(data, 0) >= 0 {
		return nil, false, errors.New("this is no text; save the table as .xlsx, or as CSV UTF-8")
	}
	text := strings.ReplaceAll(string(data), "\r\n", "\n")
	text = strings.ReplaceAll(text, "\r", "\n") // as Excel for Mac ends lines
	rows, err := readText(text, mapped)
	return []sheet{{rows: rows}}, legacy, err
}

// readText splits a text into cells by the separator that finds a header.
func readText(text string, mapped map[string]Field) ([][]cell, error) {
	separators := []rune{';', '\t', ',', '|'}
	skipped := 0
	if first, rest, _ := strings.Cut(text, "\n"); strings.HasPrefix(strings.ToLower(first), "sep=") && len(first) > 4 { // for Excel
		separators = []rune(first[4:])[:1]
		text = rest
		skipped = 1
	}
	best, most := separators[0], -1
	for _, sep := range separators {
		rows, err := split(text, sep, skipped, maxTitle)
		score := 4 * len(findHeader(rows, mapped).columns) // one title outweighs both of the following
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
	return split(text, best, skipped, math.MaxInt)
}

// split reads separated values. The rows are numbered as a spreadsheet shows them: one with a line break in it counts once.
// It stops after limit rows. With an error it returns the rows before it.
func split(text string, sep rune, skipped, limit int) ([][]cell, error) {
	in := &io.LimitedReader{R: strings.NewReader(text)}
	r := csv.NewReader(in)
	r.Comma = sep
	r.FieldsPerRecord = -1
	r.ReuseRecord = true
	var rows [][]cell
	var used usage
	inside := 0 // line breaks in cells so far
	for range limit {
		rest := text[r.InputOffset():]
		in.N = int64(maxRecord + len(rest) - len(strings.TrimLeft(rest, "\n"))) // the reader skips empty lines
		fields, err := r.Read()
		if e, ok := errors.AsType[*csv.ParseError](err); ok {
			return rows, fmt.Errorf("line %d: a quotation mark opens a cell and does not close it, or stands inside of one; write it twice (\"\") and put the cell in quotation marks", e.StartLine+skipped)
		}
		if in.N <= 0 {
			return rows, overLimit(maxRecord>>20, "MiB in one row")
		}
		if err != nil { // the end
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
			if fields[i] = clean(f); fields[i] != "" {
				width = i + 1
			}
		}
		row := make([]cell, width)
		for i := range row {
			row[i].text = fields[i]
		}
		more, err := used.put(rows, index, row)
		if err != nil {
			return rows, err
		}
		rows = more
	}
	return rows, nil
}

// clean takes what a spreadsheet adds to a text: blanks around it, no-break spaces, the apostrophe or ="…" that keeps it a text.
func clean(s string) string {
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
