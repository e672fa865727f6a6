package drill

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/profile"
)

// TestDrillReportRecordsWhetherRouterEnforcedRules checks that Report.Evidence turns a drill with
// another vendor's router into an evidence record for that router's profile. The record must state
// whether the router enforced the rules, and an aborted run must yield no record.
func TestDrillReportRecordsWhetherRouterEnforcedRules(t *testing.T) {
	const unread = "a drill does not read the router's table; use docs/contributing/record-a-router-run"
	for _, tt := range []struct {
		name   string
		change func(*Record)
		want   []profile.Step // expected steps "received" and "enforcement"
	}{
		// The attack sends 50 packets in each 10 ms until 6 s. It is decided on at 2.02 s, and
		// stops arriving at 2.1 s.
		{"enforced", func(*Record) {}, []profile.Step{
			{Name: "received", Result: profile.Passed, Seen: "the router enforced the rules"},
			{Name: "enforcement", Result: profile.Passed, Seen: "dns-amplification, flood: 0 of 19500 packets arrived, counted from 80 ms after the decision"},
		}},
		{"accepted only", func(r *Record) { r.Traffic[0].Arrived = r.Traffic[0].Sent }, []profile.Step{
			{Name: "received", Result: profile.Skipped, Seen: unread},
			{Name: "enforcement", Result: profile.Failed, Seen: "dns-amplification, flood: 19900 of 19900 packets arrived, counted from 0 ms after the decision"},
		}},
		{"attack on another customer", func(r *Record) { r.Routers[0].Attacks = nil }, []profile.Step{
			{Name: "received", Result: profile.Skipped, Seen: unread},
			{Name: "enforcement", Result: profile.Skipped, Seen: "no attack on a customer behind the router was mitigated with a rule"},
		}},
		{"aborted run", func(r *Record) { r.Broken = "the lab was cut" }, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			record := floodRecord()
			record.Routers = []TestedRouter{{Router: "edge1", Profile: "junos-mx", Image: "vjunos:24.2", System: "containerlab", Attacks: []string{"flood"}}}
			tt.change(record)
			want := map[string]profile.Evidence{}
			if tt.want != nil {
				want["edge1"] = profile.Evidence{
					Profile: "junos-mx", Software: "vjunos:24.2", System: "containerlab", Date: "2026-01-02", Where: "tidegate drill run --deployed",
					Enforced: tt.want[1].Result == profile.Passed,
					Steps:    append([]profile.Step{{Name: "session", Result: profile.Passed, Seen: "the sessions with all nodes were established"}}, tt.want...),
				}
			}
			report := &Report{Runs: []Run{{Record: record, Result: EvaluateRun(record)}}}
			if diff := cmp.Diff(want, report.Evidence()); diff != "" {
				t.Errorf("Evidence() (-want +got):\n%s", diff)
			}
		})
	}
}
