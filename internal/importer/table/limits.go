package table

import "fmt"

// MaxSize is the maximum file size in bytes. It also limits the unpacked size of a workbook and the
// total text in all cells.
const MaxSize = 32 << 20

// These limits bound memory use, because a small workbook can expand to an arbitrary size.
const (
	maxSheets  = 256
	maxColumns = 1024
	maxRows    = 100_000 // non-empty rows
	// maxCells includes the empty cells and rows that precede a value.
	maxCells    = 4_000_000
	maxValues   = 1_000_000 // names, tags and contacts
	maxCell     = 64 << 10  // bytes
	maxRecord   = 1 << 20   // bytes of a CSV row or an XML tag
	maxElements = 2_000_000 // XML elements per workbook
	// maxIrregular limits the merged ranges and unnumbered rows of a sheet, for which excelize needs
	// quadratic time.
	maxIrregular = 20_000
)

func limitError(limit int, unit string) error {
	return fmt.Errorf("the file has more than %d %s; save a file with only the customer table", limit, unit)
}

// limitUsage counts the rows, cells and text that were read from a file, in order to enforce the
// limits.
type limitUsage struct{ rows, cells, text, longest int }

func (u *limitUsage) countCell(c cell) {
	u.text += len(c.text)
	u.longest = max(u.longest, len(c.text))
}

func (u *limitUsage) err() error {
	switch {
	case u.rows > maxRows:
		return limitError(maxRows, "rows")
	case u.cells > maxCells:
		return limitError(maxCells, "cells")
	case u.text > MaxSize:
		return limitError(MaxSize>>20, "MiB of text in its cells")
	case u.longest > maxCell:
		return limitError(maxCell>>10, "KiB of text in one cell")
	}
	return nil
}

// appendRow appends row to rows at the given index, padding with empty rows, and returns an error
// if that exceeds a limit. An empty row uses no memory until a non-empty row follows it.
func (u *limitUsage) appendRow(rows [][]cell, index int, row []cell) ([][]cell, error) {
	if len(row) == 0 {
		return rows, nil
	}
	if len(row) > maxColumns {
		return nil, limitError(maxColumns, "columns")
	}
	gap := max(index-len(rows), 0)
	u.rows++
	u.cells += gap + len(row)
	for _, c := range row {
		u.countCell(c)
	}
	if err := u.err(); err != nil {
		return nil, err
	}
	return append(append(rows, make([][]cell, gap)...), row), nil
}
