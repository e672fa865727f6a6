package table

import "fmt"

// MaxSize is the largest file in bytes. It also limits an unpacked workbook, and the text of all cells together.
const MaxSize = 32 << 20

// The other limits of a file: a small workbook may stand for more than any memory holds.
const (
	maxSheets   = 256
	maxColumns  = 1024
	maxRows     = 100_000   // that are not empty
	maxCells    = 4_000_000 // with the empty cells and rows before a value
	maxValues   = 1_000_000 // names, tags and contacts
	maxCell     = 64 << 10  // bytes
	maxRecord   = 1 << 20   // bytes of a CSV row or an XML tag
	maxElements = 2_000_000 // in the XML of a workbook
)

func overLimit(limit int, what string) error {
	return fmt.Errorf("the file has more than %d %s; save the table with the customers alone", limit, what)
}

// usage is how much of the limits a file has used.
type usage struct{ rows, cells, text, longest int }

func (u *usage) count(c cell) {
	u.text = u.text + len(c.text)
	u.longest = max(u.longest, len(c.text))
}

func (u *usage) err() error {
	switch {
	case u.rows > maxRows:
		return overLimit(maxRows, "rows")
	case u.cells > maxCells:
		return overLimit(maxCells, "cells")
	case u.text > MaxSize:
		return overLimit(MaxSize>>20, "MiB of text in its cells")
	case u.longest > maxCell:
		return overLimit(maxCell>>10, "KiB of text in one cell")
	}
	return nil
}

// put appends a row so that it has that index. An empty row takes no memory until another one follows.
func (u *usage) put(rows [][]cell, index int, row []cell) ([][]cell, error) {
	if len(row) == 0 {
		return rows, nil
	}
	if len(row) > maxColumns {
		return nil, overLimit(maxColumns, "columns")
	}
	gap := max(index-len(rows), 0)
	u.rows = u.rows + 1
	u.cells = u.cells + gap + len(row)
	for _, c := range row {
		u.count(c)
	}
	if err := u.err(); err != nil {
		return nil, err
	}
	return append(append(rows, make([][]cell, gap)...), row), nil
}
