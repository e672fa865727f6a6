package report

import (
	"encoding/csv"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
)

// writeCSV writes a row for each full circuit, each mitigation and each attack without one. An empty
// cell means that the value is unknown. Numbers are integers, because the decimal separator depends on the
// locale. Percentages are rounded toward the worse result.
func (r *Report) writeCSV(w io.Writer) error {
	rows := [][]string{{
		"id", "customer", "vector", "targets", "action", "began_utc", "ended_utc", "end", "peak_bits_per_second", "matched_percent_estimate",
		"passed_percent", "passed_source", "legitimate_lost_percent_estimate", "worst_service", "service_lost_percent_estimate",
	}}
	share := func(v *float64, round func(float64) float64) string {
		if v == nil {
			return ""
		}
		// The conversion to float32 removes rounding errors: as a float64, 0.07 × 100 is above 7.
		return fmt.Sprintf("%.0f", round(float64(float32(*v*100))))
	}
	for _, c := range r.Circuits {
		row := make([]string, len(rows[0]))
		copy(row, []string{
			c.ID, c.Name(), strings.Join(c.Vectors, ", "), strings.Join(c.Targets, " "), circuitOutcome, timeCell(&c.Began), timeCell(c.Ended), c.FullText(), numberCell(c.Peak),
		})
		rows = append(rows, row)
	}
	for _, m := range r.Mitigations {
		o := m.Outcome
		source := ""
		if o.Passed != nil {
			source = "counters"
			if o.Estimated {
				source = "estimate"
			}
		}
		rows = append(rows, []string{
			m.ID, m.Customer, m.Vector, strings.Join(m.Targets, " "), m.Done, m.Began.UTC().Format(time.DateTime), timeCell(m.Ended), m.End, numberCell(o.Peak),
			share(o.Matched, math.Floor), share(o.Passed, math.Ceil), source, share(o.LegitimateLost, math.Ceil), o.Service,
			share(o.ServiceLost, math.Ceil),
		})
	}
	for _, a := range r.LinkAttacks {
		row := make([]string, len(rows[0]))
		copy(row, []string{"", a.Customer, a.Vector, a.Link, "no rule: link address", a.Began.UTC().Format(time.DateTime), "", "", numberCell(a.Peak)})
		rows = append(rows, row)
	}
	for _, a := range r.Unmitigated {
		row := make([]string, len(rows[0]))
		copy(row, []string{"", a.Customer, a.Vector, strings.Join(a.Targets, " "), "no rule", a.Began.UTC().Format(time.DateTime), timeCell(a.Ended), a.Why, numberCell(a.Peak)})
		rows = append(rows, row)
	}
	return writeRows(w, rows, r.MissingData())
}

// MissingData returns the gaps in the incident history that affect the report, each as a clause.
func (r *Report) MissingData() []string {
	switch {
	case r.Subject != nil:
		return r.Subject.Missing
	case r.Overview != nil:
		return r.Overview.Missing
	default:
		return nil
	}
}

func numberCell(v *float64) string {
	if v == nil {
		return ""
	}
	return fmt.Sprintf("%.0f", *v)
}

func timeCell(t *time.Time) string {
	if t == nil {
		return ""
	}
	return t.UTC().Format(time.DateTime)
}

// writeRows writes rows as CSV (RFC 4180), with cells escaped so that spreadsheets do not treat
// them as formulas. A byte order mark lets Excel detect UTF-8. The descriptions of missing data
// become the heading of an extra, empty column, because programs would count an extra row as a
// record.
func writeRows(w io.Writer, rows [][]string, missing []string) error {
	if len(missing) > 0 {
		rows[0] = append(rows[0], "incomplete: "+strings.Join(missing, "; "))
		for i := 1; i < len(rows); i++ {
			rows[i] = append(rows[i], "")
		}
	}
	for _, row := range rows {
		for i := range row {
			row[i] = display.SpreadsheetCell(row[i])
		}
	}
	if _, err := io.WriteString(w, "\ufeff"); err != nil {
		return err
	}
	out := csv.NewWriter(w)
	out.UseCRLF = true
	return out.WriteAll(rows)
}
