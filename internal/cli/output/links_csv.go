package output

import (
	"encoding/csv"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// linkCSVHeader returns the column names of LinksCSV. Add new columns at the end.
func linkCSVHeader() []string {
	return []string{
		"link", "customer", "name", "interface", "block", "due", "state", "since", "last_sent", "bits_per_second", "services", "agreed", "owner",
		"clean_days", "letters", "last_letter", "note", "since_or_earlier", "unsent_letter",
	}
}

// LinksCSV prints links as CSV for a spreadsheet (RFC 4180). The output begins with a byte order
// mark, so that Excel recognises UTF-8. Numbers are integers and dates have the form 2026-12-21, so
// that they are read the same way in every locale.
func (p *Printer) LinksCSV(pages iter.Seq2[*pb.ListLinksResponse, error], separator byte) error {
	w := csv.NewWriter(p.W)
	w.Comma = rune(separator)
	w.UseCRLF = true
	begun := false
	for r, err := range pages {
		if err != nil {
			return err
		}
		if !begun {
			begun = true
			if _, err := p.W.Write([]byte("\ufeff")); err != nil {
				return fmt.Errorf("cannot write the table: %w", err)
			}
			_ = w.Write(linkCSVHeader()) // w.Error below reports any write error.
		}
		for _, l := range r.GetLinks() {
			_ = w.Write(linkCSVRow(l))
		}
		w.Flush()
		if err := w.Error(); err != nil {
			return fmt.Errorf("cannot write the table: %w", err)
		}
	}
	return nil
}

func linkCSVRow(l *pb.LinkRecord) []string {
	letter := ""
	if l.GetLastLetter() != nil {
		letter = l.GetLastLetter().AsTime().Format(time.DateOnly)
	}
	out := []string{
		l.GetPrefix(), l.GetCustomer(), l.GetCustomerName(), strings.TrimSpace(l.GetPe() + " " + l.GetInterface()), l.GetBlock(), l.GetDue(), linkUseName(l.GetUse()), l.GetSince(),
		l.GetLastSent(), fmt.Sprintf("%.0f", l.GetBitsPerSecond()), strings.Join(l.GetServices(), ", "), l.GetAgreed(), l.GetOwner(),
		fmt.Sprint(l.GetCleanDays()), fmt.Sprint(l.GetLetters()), letter, l.GetNote(), fmt.Sprint(l.GetSinceOrEarlier()), l.GetUnsentLetter(),
	}
	for i := range out {
		out[i] = display.SpreadsheetCell(out[i])
	}
	return out
}
