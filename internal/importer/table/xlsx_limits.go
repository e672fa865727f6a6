package table

import (
	"archive/zip"
	"bytes"
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/xuri/excelize/v2"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// partUsage counts what the XML parts of a workbook would make excelize allocate.
type partUsage struct {
	elements int
	// rows and cells include the gaps before the last row of a sheet and the last cell of a row,
	// because excelize fills them.
	rows, cells int
}

// copyCheckedParts writes a workbook to out with those XML parts of data that are within the
// limits. excelize has no such limits, and it would read a sheet with a syntax error up to the
// error without saying so.
//
// A sheet that fails the checks is left out, because the user may not need it. The result omitted
// then gives the reason.
func copyCheckedParts(out io.Writer, data []byte) (omitted, err error) {
	z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, fmt.Errorf("cannot open the workbook (the file may be incomplete): %w", err)
	}
	// Sheets come last and the smallest first, so that an oversized one displaces no other part.
	rank := func(f *zip.File) uint64 {
		if isSheet(f) {
			return f.UncompressedSize64
		}
		return 0
	}
	slices.SortStableFunc(z.File, func(a, b *zip.File) int { return cmp.Compare(rank(a), rank(b)) })
	w := zip.NewWriter(out)
	var used partUsage
	remaining := uint64(MaxSize)
	for _, f := range z.File {
		isXML := path.Ext(f.Name) == ".xml" || path.Ext(f.Name) == ".rels"
		if !isXML || strings.Contains(f.Name, "pivotCache") || strings.Contains(f.Name, "calcChain") {
			continue // Pictures and caches can be large, and are not needed.
		}
		// The stated size is reliable, because the zip reader fails if a file exceeds it.
		err := fmt.Errorf("the workbook unpacks to more than %d MiB; save a file with only the customer table", MaxSize>>20)
		next := used
		if f.UncompressedSize64 <= remaining {
			remaining -= f.UncompressedSize64
			err = next.addPart(f)
		}
		if err != nil && isSheet(f) {
			omitted = cmp.Or(omitted, err)
			continue
		}
		if err := cmp.Or(err, w.Copy(f)); err != nil {
			return nil, err
		}
		used = next
	}
	return omitted, w.Close()
}

func isSheet(f *zip.File) bool { return path.Base(path.Dir(f.Name)) == "worksheets" }

// addPart counts the elements of a part, and returns an error if the part exceeds a limit.
func (u *partUsage) addPart(f *zip.File) error {
	r, err := f.Open()
	if err != nil {
		return fmt.Errorf("cannot unpack %q: %w", f.Name, err)
	}
	defer r.Close() //nolint:errcheck // only read
	data, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("cannot unpack %q (the file may be incomplete): %w", f.Name, err)
	}
	u.elements += bytes.Count(data, []byte("<")) - bytes.Count(data, []byte("</"))
	if u.elements > maxElements {
		return limitError(maxElements, "cells and other XML elements")
	}
	for tag := range bytes.SplitSeq(data, []byte("<")) {
		if len(tag) > maxRecord {
			return limitError(maxRecord>>20, "MiB in one XML element")
		}
	}
	if !isSheet(f) && !bytes.Contains(data, []byte("sheetData")) { // A sheet may be in any folder.
		return nil
	}
	var grid sheetGrid
	if err := xml.Unmarshal(data, &grid); err != nil {
		return fmt.Errorf("cannot read %q in the workbook (the file may be incomplete): %w", f.Name, err)
	}
	return u.addGrid(grid)
}

// sheetGrid holds the positions of a sheet's rows and cells.
type sheetGrid struct {
	Rows []struct {
		Number int `xml:"r,attr"` // 0 if the program omits it
		Cells  []struct {
			Place   string    `xml:"r,attr"`
			Type    string    `xml:"t,attr"`
			Value   string    `xml:"v"`
			Formula *struct{} `xml:"f"`
		} `xml:"c"`
	} `xml:"sheetData>row"`
	Merged []struct{} `xml:"mergeCells>mergeCell"`
}

func (u *partUsage) addGrid(grid sheetGrid) error {
	previous, irregular := 0, len(grid.Merged)
	for _, row := range grid.Rows {
		number := cmp.Or(row.Number, previous+1)
		if number <= previous || number > excelize.TotalRows {
			return fmt.Errorf("row %d is out of order; open the file in a spreadsheet, and save it again", number)
		}
		previous = number
		if row.Number == 0 {
			irregular++
		}
		width := 0
		for _, c := range row.Cells {
			column, _, _ := excelize.CellNameToCoordinates(c.Place) // excelize reports invalid places later.
			width = max(width+1, column)
			// Some programs write formulas without calculating them.
			if c.Formula != nil && c.Type == "" && c.Value == "" {
				return fmt.Errorf("cell %s has a formula without its result; open the file in a spreadsheet, and save it again", spelling.Short(c.Place))
			}
		}
		u.cells += width
	}
	u.rows += previous
	switch {
	case u.rows > maxCells:
		return limitError(maxCells, "rows, including the empty ones between them")
	case u.cells > maxElements:
		return limitError(maxElements, "cells, including the empty ones between them")
	case irregular > maxIrregular:
		return limitError(maxIrregular, "merged ranges and unnumbered rows in one sheet")
	}
	return nil
}
