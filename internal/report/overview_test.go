package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeIncidentClient serves a list of incidents, one per page.
type fakeIncidentClient struct {
	pb.IncidentServiceClient
	all []*pb.Incident
}

func (h fakeIncidentClient) ListIncidents(_ context.Context, req *pb.ListIncidentsRequest, _ ...grpc.CallOption) (*pb.ListIncidentsResponse, error) {
	i := len(req.GetPageToken())
	out := &pb.ListIncidentsResponse{Incidents: h.all[i:min(i+1, len(h.all))], Missing: []string{"the disk was full"}}
	if i+1 < len(h.all) {
		out.NextPageToken = req.GetPageToken() + "."
	}
	return out, nil
}

func (h fakeIncidentClient) GetIncident(context.Context, *pb.GetIncidentRequest, ...grpc.CallOption) (*pb.GetIncidentResponse, error) {
	return &pb.GetIncidentResponse{Incident: h.all[0]}, nil
}

// november returns the given second of a day in November 2026. Day 0 is 31 October, and day 31 is 1
// December.
func november(day, second int) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(2026, 11, day, 0, 0, second, 0, time.UTC))
}

// overviewFor returns the overview report for November 2026, given these incidents.
func overviewFor(t *testing.T, all ...*pb.Incident) *Report {
	t.Helper()
	q := Query{Since: november(1, 0).AsTime(), Until: november(31, 0).AsTime(), OverviewOnly: true}
	r, err := Collect(t.Context(), API{Cluster: &fakeNode{}, Inventory: &fakeNode{}, Incidents: fakeIncidentClient{all: all}}, q, november(40, 0).AsTime())
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestOverviewCountsIncidentsByOutcome checks the statistics of an overview, in which false alarms
// and manual rules do not count as incidents, and that each output format escapes the customer's
// name.
func TestOverviewCountsIncidentsByOutcome(t *testing.T) {
	const name = "=1+1 <b>|"
	ntp := []string{"ntp_amplification"}
	// Two incidents are mitigated, after 90 and 2 seconds. They are followed by one on a link, one
	// in observe mode that began in October, a false alarm and a manual rule.
	r := overviewFor(t,
		&pb.Incident{Customer: "a", CustomerName: name, Vectors: ntp, Began: november(30, 0), Mitigated: november(30, 90), PeakBitsPerSecond: 2e9},
		&pb.Incident{Customer: "a", Vectors: append(ntp, "syn_flood"), Began: november(3, 0), Mitigated: november(3, 2), PeakBitsPerSecond: 5e9},
		&pb.Incident{Customer: "1st", Vectors: ntp, Began: november(3, 5), Link: "198.51.100.0/31"},
		&pb.Incident{Customer: "1st", Began: november(0, 0), ObserveMode: true},
		&pb.Incident{Customer: "c", Began: november(9, 0), Mitigated: november(9, 500), PeakBitsPerSecond: 9e9, Mark: &pb.IncidentMark{NotAnAttack: true}},
		&pb.Incident{Customer: "c", Began: november(9, 0), Mitigated: november(9, 0), Kind: pb.IncidentKind_INCIDENT_KIND_MANUAL},
	)
	want := &Overview{
		Incidents: 4, Mitigated: 2, OnLinks: 1, Observed: 1, BeganEarlier: 1, FalseAlarms: 1, FalseAlarmsWithRules: 1, ManualRules: 1,
		MedianSecondsToMitigate: new(46.0), LongestSecondsToMitigate: new(90.0),
		ByCustomer: Groups{{name, 2, 2, new(5e9)}, {"1st", 2, 0, nil}},
		ByVector:   Groups{{"NTP amplification", 3, 2, new(5e9)}, {"SYN flood", 1, 1, new(5e9)}},
		Missing:    []string{"the disk was full"},
		// Both are checked in the rendered output below.
		Largest: r.Overview.Largest, Chart: r.Overview.Chart,
	}
	if diff := cmp.Diff(want, r.Overview, cmp.AllowUnexported(Incident{})); diff != "" {
		t.Errorf("Overview (-want +got)\n%s", diff)
	}
	for f, parts := range map[Format][]string{
		// The chart has one character per day: one incident on the 1st, two on the 3rd and one on
		// the 30th.
		Markdown: {"\n▄·█" + strings.Repeat("·", 26) + "▄\n", `\<b\>\|`, "Highest peak: **5Gbps**", "incomplete: the disk was full"},
		HTML:     {"&lt;b&gt;", "3 Nov 2026: 2", "incomplete: the disk was full"},
		CSV:      {",'=1+1", "false alarm,500"},
	} {
		var b strings.Builder
		err := errors.Join(r.Write(&b, f), overviewFor(t).Write(io.Discard, f))
		for _, part := range parts {
			if err != nil || !strings.Contains(b.String(), part) {
				t.Errorf("%s report: want %q and no error, got error %v and:\n%s", f, part, err, &b)
			}
		}
	}
}

// TestHistogramFitsAnyPeriod checks the unit and the number of bars that histogramOf chooses for
// periods from 90 minutes to ten years, and for a period without a start.
func TestHistogramFitsAnyPeriod(t *testing.T) {
	end := november(31, 0).AsTime()
	for from, want := range map[time.Time]string{
		end.Add(-90 * time.Minute): "2 hour",
		end.AddDate(0, -2, 0):      "61 day",
		end.AddDate(-1, 0, 0):      "12 month",
		end.AddDate(-10, 0, 0):     "11 year",
		{}:                         "1 hour",
	} {
		h := histogramOf([]Incident{{Began: end.Add(-time.Second)}}, from, end)
		if got := fmt.Sprint(len(h.Bars), " ", h.Unit); got != want || h.Last().Incidents != 1 {
			t.Errorf("histogramOf(from %s) has %s bars and the last bar %v, want %s bars and 1 incident in the last", from, got, h.Last(), want)
		}
	}
}

// TestEvidenceListsSourcesUntilTheyExpire checks that the CSV evidence of an incident lists each
// sampled source with its rates and a warning about reflection or spoofing, and that
// CollectEvidence fails once the sources have expired.
func TestEvidenceListsSourcesUntilTheyExpire(t *testing.T) {
	in := &pb.Incident{Id: "I1", Vectors: []string{"ntp_amplification"}, Sources: &pb.SampledSources{Sources: []*pb.SampledSource{
		{
			Address: "192.0.2.1", SourceAs: 64500, Protocol: 17, SourcePort: 123, Destination: "203.0.113.9", DestinationPort: 80,
			FirstSeen: november(1, 0), LastSeen: november(1, 20), Samples: 5, SamplingRate: 1000, Packets: 4000, Bytes: 2e6,
		},
		{
			Address: "192.0.2.2", Protocol: 47, Destination: "203.0.113.9",
			FirstSeen: november(1, 40), LastSeen: november(1, 40), Samples: 1, SamplingRate: 1000, Packets: 1000, Bytes: 1e6,
		},
	}}}
	h := fakeIncidentClient{all: []*pb.Incident{in}}
	e, err := CollectEvidence(t.Context(), h, "I1")
	var b strings.Builder
	if err != nil || e.Write(&b, CSV) != nil {
		t.Fatal(err)
	}
	// The three numbers before the warning are bit/s, packets/s and the seconds over which they are
	// averaged. For example, 2 MB and 4000 packets in 20 s are 800000 bit/s and 200 packets/s.
	want := []string{
		"I1,192.0.2.1,64500,17,123,203.0.113.9,80,,2026-11-01T00:00:00Z,2026-11-01T00:00:20Z,5,1000,800000,200,20," + reflectorWarning,
		"I1,192.0.2.2,,47,,203.0.113.9,,,2026-11-01T00:00:40Z,2026-11-01T00:00:40Z,1,1000,200000,25,40," + spoofedWarning,
		"",
	}
	if diff := cmp.Diff(want, strings.Split(b.String(), "\r\n")[1:]); diff != "" {
		t.Errorf("CSV lines after the header (-want +got)\n%s", diff)
	}
	in.Sources = &pb.SampledSources{Expired: true}
	if _, err := CollectEvidence(t.Context(), h, "I1"); err == nil || !strings.Contains(err.Error(), "retention") {
		t.Errorf("CollectEvidence() with expired sources: error = %v, want one containing \"retention\"", err)
	}
}

// TestEvidenceNotesGapsAndRejectsFalseAlarm checks that the CSV evidence mentions missing data and
// a truncated list of sources, and that CollectEvidence fails for an incident marked as a false
// alarm.
func TestEvidenceNotesGapsAndRejectsFalseAlarm(t *testing.T) {
	in := &pb.Incident{Id: "I1", Sources: &pb.SampledSources{Truncated: true, Sources: []*pb.SampledSource{{Address: "192.0.2.1"}}}}
	e := evidenceOf(in)
	e.Missing = []string{"n2 is silent"}
	var b strings.Builder
	err := e.Write(&b, CSV)
	if err != nil || !strings.Contains(b.String(), ",incomplete: n2 is silent\r\n") || !strings.HasSuffix(b.String(), "largest sources are listed,\r\n") {
		t.Errorf("Write(CSV): want notes on the missing node and, at the end, on the truncated list; got error %v and:\n%s", err, &b)
	}
	in.Mark = &pb.IncidentMark{NotAnAttack: true}
	if _, err := CollectEvidence(t.Context(), fakeIncidentClient{all: []*pb.Incident{in}}, "I1"); err == nil || !strings.Contains(err.Error(), "legitimate") {
		t.Errorf("CollectEvidence() of a false alarm: error = %v, want one containing \"legitimate\"", err)
	}
}

// TestOverviewCountsMigratedIncidentsButNotExemptTraffic checks that a migrated incident, which has
// a state but no time of its first rule, counts as mitigated without a time to mitigate. Traffic
// under an exception is not counted as an incident, unless it has several vectors or targets.
func TestOverviewCountsMigratedIncidentsButNotExemptTraffic(t *testing.T) {
	const held = pb.AttackState_ATTACK_STATE_HELD
	r := overviewFor(t,
		&pb.Incident{Began: november(2, 0), State: held},
		&pb.Incident{Began: november(3, 0), State: held, Mark: &pb.IncidentMark{NotAnAttack: true}},
		&pb.Incident{Began: november(4, 0), WhyCode: "excepted", PeakBitsPerSecond: 9e9},
		&pb.Incident{Began: november(5, 0), WhyCode: "excepted", Vectors: []string{"udp_flood", "syn_flood"}},
		&pb.Incident{Began: november(6, 0), WhyCode: "excepted", Targets: []string{"203.0.113.1/32", "203.0.113.2/32"}},
	)
	o := r.Overview
	if o.Incidents != 3 || o.Mitigated != 1 || o.Excepted != 1 || o.FalseAlarmsWithRules != 1 {
		t.Errorf("Overview = %+v, want Incidents 3, Mitigated 1, Excepted 1 and FalseAlarmsWithRules 1", o)
	}
	var b strings.Builder
	err := r.Write(&b, Markdown)
	if err != nil || strings.Contains(b.String(), "Time to mitigate:") || !strings.Contains(b.String(), "1 event under an exception") {
		t.Errorf("Write(Markdown): want \"1 event under an exception\" and no \"Time to mitigate:\", got error %v and:\n%s", err, &b)
	}
}

// TestOutageWithoutAttackCountsAsHarm has a manual rule and a false alarm that discarded everything
// for a minute each, and a false alarm that did not.
func TestOutageWithoutAttackCountsAsHarm(t *testing.T) {
	minute := func() *pb.Incident { return harmedDuring("I1", november(2, 0), november(2, 60)) }
	manual, marked, narrow := minute(), minute(), minute()
	manual.Kind = pb.IncidentKind_INCIDENT_KIND_MANUAL
	manual.CutOff = true
	marked.Mark = &pb.IncidentMark{NotAnAttack: true}
	marked.CutOff = true
	narrow.Mark = marked.GetMark()
	r := overviewFor(t, manual, marked, narrow)
	if o := r.Overview; o.Harm.Minutes != 2 || o.OutagesWithoutAttack != 2 || o.Incidents != 0 || o.ManualRules != 1 || o.FalseAlarms != 2 {
		t.Errorf("overview = %+v, want 2 outages with 2 minutes of harm, 1 manual rule, 2 false alarms and no attack", o)
	}
	checkInOrder(t, r, Markdown, "The harm includes 2 outages")
}
