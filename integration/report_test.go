//go:build slow

package integration_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

// TestReportListsTwentyThousandMitigations checks that a report on a day with 20,000 mitigations
// lists all of them, in JSON and as text. The text must have a detailed section for only 500.
func TestReportListsTwentyThousandMitigations(t *testing.T) {
	s := startSingle(t)
	s.startManyAttacks(t, fullSize)

	began := time.Now()
	var out struct {
		Mitigations []struct {
			ID, Customer string
			Rules        []string
		}
	}
	if err := json.Unmarshal([]byte(s.as("admin").mustRun("report", "--since", "24h", "--format", "json")), &out); err != nil {
		t.Fatal(err)
	}
	// Each attack is a DNS amplification, which gets two rules: for source port 53 and for
	// fragments.
	if last := out.Mitigations[len(out.Mitigations)-1]; len(out.Mitigations) != fullSize || last.Customer != "Attacked" || len(last.Rules) != 2 {
		t.Errorf("the JSON report has %d mitigations, the last of which is %+v; want %d, the last with customer Attacked and 2 rules", len(out.Mitigations), last, fullSize)
	}
	text := s.as("admin").mustRun("report", "--since", "24h")
	if rows, sections := strings.Count(text, "\n| M"), strings.Count(text, "\n## M"); rows != fullSize || sections != 500 {
		t.Errorf("the text report has %d rows and %d sections, want %d and 500", rows, sections, fullSize)
	}
	t.Logf("two reports, the text of %d octets, after %s", len(text), time.Since(began).Round(time.Millisecond))
}
