//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// queryTimeRange extracts the time range from a ClickHouse query.
var queryTimeRange = regexp.MustCompile(`TimeReceived >= toDateTime\((\d+)\) AND TimeReceived < toDateTime\((\d+)\)`)

// fakeClickHouse responds like the ClickHouse database of the flow collector akvorado, with flows
// of the last twelve days. In them, the school sends traffic from its link address, and the library
// only from its official prefix.
func fakeClickHouse(w http.ResponseWriter, r *http.Request) {
	query, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	var rows []string
	add := func(keys string, octets float64) {
		rows = append(rows, fmt.Sprintf(`[%s, "%.0f", "%.0f", "%.0f", "1000"]`, keys, octets/500, octets, octets/500_000))
	}
	q, hours := string(query), 0.0
	if found := queryTimeRange.FindStringSubmatch(q); found != nil {
		from, _ := strconv.ParseInt(found[1], 10, 64) // the pattern matches only digits
		to, _ := strconv.ParseInt(found[2], 10, 64)
		if time.Since(time.Unix(from, 0)) < 12*24*time.Hour {
			hours = time.Unix(to, 0).Sub(time.Unix(from, 0)).Hours()
		}
	}
	switch {
	case strings.Contains(q, "system.columns"):
		for name := range strings.FieldsSeq("TimeReceived SamplingRate Packets Bytes EType Proto SrcAddr DstAddr SrcPort DstPort ExporterAddress ExporterName InIfName OutIfName") {
			rows = append(rows, fmt.Sprintf(`["flows", %q]`, name))
		}
	case hours == 0:
	case strings.HasPrefix(q, "SELECT 1 "):
		rows = []string{"[1]"}
	case strings.Contains(q, "SrcAddr AS k0"):
		add(`"::ffff:198.18.0.1", "pe1.example.net", "Gi0/0/1", 6, 0, 443`, 1e8*hours)
	case strings.Contains(q, "any(ExporterName) AS k0"):
		add(`"pe1.example.net", "Gi0/0/1"`, 2e8*hours)
		add(`"pe1.example.net", "Gi0/0/2"`, 2e8*hours)
	}
	// Ignore write errors, because the node may have exited.
	_, _ = fmt.Fprintf(w, `{"data": [%s], "rows": %d}`, strings.Join(rows, ","), len(rows))
}

// TestLinkUsageFromClickHouseFlows checks that a node queries ClickHouse for flows, and that the
// links commands then show which link addresses still send traffic and on which ports.
func TestLinkUsageFromClickHouseFlows(t *testing.T) {
	store := httptest.NewServer(http.HandlerFunc(fakeClickHouse))
	defer store.Close()
	s := startSingleWith(t, func(*single) string { return fmt.Sprintf("flows: {clickhouse: {url: %q}}\n", store.URL) })
	s.as("admin").mustRun("apply", "-f", writeFile(t, s.lab, "links.yaml", `kind: Customer
id: school
name: School
official: [198.51.100.0/25]
links: [{prefix: 198.18.0.0/31, pe: pe1, interface: GigabitEthernet0/0/1}]
---
kind: Customer
id: library
name: Library
official: [198.51.100.128/25]
links: [{prefix: 198.18.0.2/31, pe: pe1, interface: GigabitEthernet0/0/2}]
`))
	// fakeClickHouse reports traffic on both interfaces, but only the school's link address
	// 198.18.0.1 as a source, with destination port tcp/443.
	want := map[string]string{"198.18.0.0/31": "sending", "198.18.0.2/31": "clean"}
	eventually(t, "the links are classified", func(context.Context) error {
		var list struct {
			Links []struct{ Prefix, Use string }
		}
		s.as("operator").readJSON(&list, "links", "list")
		got := map[string]string{}
		for _, l := range list.Links {
			if _, ours := want[l.Prefix]; ours {
				got[l.Prefix] = strings.ToLower(strings.TrimPrefix(l.Use, "LINK_USE_"))
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("uses of links (-want +got):\n%s", diff)
		}
		return nil
	})
	if text := s.as("operator").mustRun("links", "show", "198.18.0.1"); !strings.Contains(text, "tcp/443") {
		t.Errorf("links show printed\n%s\nwant it to contain tcp/443", text)
	}
}
