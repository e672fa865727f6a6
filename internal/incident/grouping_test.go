package incident_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestReportsOfSameTrafficAreCountedOnce checks that several reports of the same traffic are listed
// as one attack and counted once in TotalRate, while reports of different traffic are listed
// separately and added up.
func TestReportsOfSameTrafficAreCountedOnce(t *testing.T) {
	type report struct {
		detector, id string
		vector       attack.Vector
		gigabits     float64
		target       string
	}
	const (
		dns = attack.VectorDNSAmplification
		ntp = attack.VectorNTPAmplification
		udp = attack.VectorUDPFlood
	)
	const (
		host  = "203.0.113.10/32"
		other = "203.0.113.11/32"
		all   = "203.0.113.0/24"
	)
	for _, tc := range []struct {
		name    string
		reports []report
		rows    []float64 // rate of each listed attack, in Gbit/s
		total   float64   // in Gbit/s
	}{
		// The detector "flows" stands for tidegate's collectors. Each of their reports covers all
		// vectors of its target.
		{"three collectors", []report{{"flows", "flows-a", dns, 2, host}, {"flows", "flows-b", dns, 3, host}, {"flows", "flows-c", dns, 1, host}}, []float64{3}, 3},
		{"collectors disagree on the vector", []report{{"flows", "flows-a", dns, 2, host}, {"flows", "flows-b", ntp, 3, host}}, []float64{3}, 3},
		{"two detectors, one with a generic vector", []report{{"a", "1", dns, 2, host}, {"b", "1", udp, 3, host}}, []float64{3}, 3},
		{"two vectors of one detector", []report{{"a", "1", dns, 2, host}, {"a", "2", ntp, 3, host}}, []float64{3, 2}, 5},
		{"two hosts", []report{{"flows", "flows-a", dns, 2, host}, {"flows", "flows-b", dns, 3, other}}, []float64{3, 2}, 5},
		{"a prefix and two of its hosts", []report{{"a", "1", dns, 4, all}, {"b", "1", dns, 2, host}, {"b", "2", dns, 3, other}}, []float64{5}, 5},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newTestLeader(t)
			for _, r := range tc.reports {
				w.report(r.detector, r.id, r.vector, r.gigabits, attack.SignalStart, r.target)
			}
			var rows []float64
			for _, m := range w.store.MergedAttacks(w.State(), "", w.now) {
				rows = append(rows, m.Inbound/1e9)
			}
			if diff := cmp.Diff(tc.rows, rows); diff != "" {
				t.Errorf("rates of the listed attacks in Gbit/s (-want +got):\n%s", diff)
			}
			if bits, _ := incident.TotalRate(w.store.Attacks(w.State(), w.now)); bits != tc.total*1e9 {
				t.Errorf("TotalRate() = %v bit/s, want %v Gbit/s", bits, tc.total)
			}
		})
	}
}

// TestDeadCollectorsReportExpiresAfterAttackEnds checks that a report is deleted if another
// collector has ended the same attack and the report has not been updated since. Updated reports
// and reports of other targets remain.
func TestDeadCollectorsReportExpiresAfterAttackEnds(t *testing.T) {
	const target = "203.0.113.10/32"
	w := newTestLeader(t)
	listed := func() (ids []string) {
		for _, a := range w.store.Attacks(w.State(), w.now) {
			ids = append(ids, a.ID)
		}
		slices.Sort(ids)
		return ids
	}
	// Three collectors report one attack. Then one ends it, one updates it, and "flows-dead" stays
	// silent.
	for _, id := range []string{"flows-dead", "flows-ending", "flows-running"} {
		w.report("flows", id, attack.VectorDNSAmplification, 3, attack.SignalStart, target)
	}
	w.report("flows", "flows-unrelated", attack.VectorDNSAmplification, 3, attack.SignalStart, "203.0.113.11/32")
	w.report("flows", "flows-ending", attack.VectorDNSAmplification, 3, attack.SignalEnd, target)
	w.report("flows", "flows-running", attack.VectorDNSAmplification, 3, attack.SignalUpdate, target)
	w.now = w.now.Add(time.Minute)
	if diff := cmp.Diff([]string{"flows-running", "flows-unrelated"}, listed()); diff != "" {
		t.Errorf("attack IDs a minute after the end (-want +got):\n%s", diff)
	}
}

// TestRatesOfRedundantCollectorsAreNotSummed checks that an attack that three collectors report at
// 3 Gbit/s each has a peak of 3 Gbit/s. Once two collectors have stopped reporting, the listed rate
// must be that of the remaining one.
func TestRatesOfRedundantCollectorsAreNotSummed(t *testing.T) {
	w := newTestLeader(t)
	for i := range 3 {
		w.report("flows", fmt.Sprint("flows-", i), attack.VectorDNSAmplification, 3, attack.SignalStart, "203.0.113.10/32")
	}
	w.step(nil)
	m, _ := w.State().Mitigation(1)
	if h := w.store.History(m).GetSummary(); h.GetPeakBitsPerSecond() != 3e9 {
		t.Errorf("peak after three reports of 3 Gbit/s = %v, want 3e9", h.GetPeakBitsPerSecond())
	}

	w.now = w.now.Add(time.Minute) // Two of the collectors have stopped reporting.
	w.report("flows", "flows-0", attack.VectorDNSAmplification, 1, attack.SignalUpdate, "203.0.113.10/32")
	if rows := w.store.MergedAttacks(w.State(), "", w.now); len(rows) != 1 || rows[0].Inbound != 1e9 {
		t.Errorf("MergedAttacks() = %+v, want one attack of 1 Gbit/s", rows)
	}
}

// TestPartsOfOneAttackAreMerged checks that a report whose field PartOf names another report is
// listed with it as one attack, which has the mitigations of both.
func TestPartsOfOneAttackAreMerged(t *testing.T) {
	w := newTestLeader(t)
	w.report("d", "a", attack.VectorDNSAmplification, 3, attack.SignalStart, "203.0.113.10/32")
	w.reportSignal(attack.Signal{AttackID: "a-limit", PartOf: "a", Vector: attack.VectorNTPAmplification})
	rows := w.store.MergedAttacks(w.State(), "", w.now)
	if len(rows) != 1 || rows[0].Inbound != 3e9 {
		t.Fatalf("MergedAttacks() = %+v, want one attack of 3 Gbit/s", rows)
	}
	if diff := cmp.Diff([]record.MitigationID{1, 2}, rows[0].Mitigations); diff != "" {
		t.Errorf("mitigations (-want +got):\n%s", diff)
	}
}

// reportSignal reports s as the start of an attack of 3 Gbit/s, whatever rate s has. If s has no
// targets, it targets a single host.
func (w *testLeader) reportSignal(s attack.Signal) {
	w.t.Helper()
	s.Source = "d"
	s.Kind = attack.SignalStart
	if s.Targets == nil {
		s.Targets = []netip.Prefix{netip.MustParsePrefix("203.0.113.10/32")}
	}
	s.BitsPerSecond = 3e9
	verdicts, err := w.Node("n1").Report(w.t.Context(), "detector/d", []attack.Signal{s})
	if err != nil {
		w.t.Fatal(err)
	}
	w.store.Add(w.State(), &s, verdicts[0], w.now, incident.Facts{ObserveMode: s.Drill && len(s.Signatures) > 0, Doubtful: s.Doubtful})
}

// TestUnmitigatedAttackOffersCommandForPreparedRules checks the reason code of an attack that gets
// no automatic rule, and the suggested command that starts the detector's prepared rules. Drills
// and renewals of unknown attacks must not be listed.
func TestUnmitigatedAttackOffersCommandForPreparedRules(t *testing.T) {
	udp, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	const start = "tidegate mitigation start --target 203.0.113.10/32 --match 'proto udp' "
	limit := &attack.Proposal{Matches: []flowspec.Match{udp}, LimitBitsPerSecond: 90e6, IngressRouters: 2, DeliveredWith: 1, DeliveredWithout: 1}
	type row struct {
		Code     reason.Code
		Hit      bool
		Commands []string
	}
	for _, tc := range []struct {
		name   string
		signal attack.Signal
		want   []row
	}{
		{
			"doubtful",
			attack.Signal{AttackID: "a", Inseparable: true, Doubtful: true, Proposal: limit},
			[]row{{reason.Doubtful, false, []string{start + "--rate 90Mbps --reason 'prepared rule'"}}},
		},
		{"inseparable, no proposal", attack.Signal{AttackID: "a", Inseparable: true}, []row{{reason.NoSafeRule, true, nil}}},
		{
			"observe mode",
			attack.Signal{AttackID: "flows-a", Drill: true, Signatures: []attack.Signature{{Match: udp}}},
			[]row{{incident.ObserveModeCode, false, []string{start + "--discard --reason 'prepared rule'"}}},
		},
		{
			"many matches",
			attack.Signal{AttackID: "it's", Inseparable: true, Doubtful: true, Proposal: &attack.Proposal{Matches: []flowspec.Match{udp, udp, udp, udp}}},
			[]row{{reason.Doubtful, false, []string{`tidegate mitigation start --prepared 'it'\''s' --reason 'prepared rule'`}}},
		},
		{"an exercise", attack.Signal{AttackID: "a", Drill: true}, nil},
		{"a restored attack without samples", attack.Signal{AttackID: "flows-a", RenewOnly: true}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := newTestLeader(t)
			tc.signal.Vector = attack.VectorUDPFlood
			w.reportSignal(tc.signal)
			var got []row
			for _, m := range w.store.MergedAttacks(w.State(), "", w.now) {
				one := row{Code: m.Why.Code, Hit: m.Hit}
				if m.Prepared != nil {
					one.Commands = []string{m.Prepared.PreparedRules(w.State()).Command(m.ID)}
				}
				got = append(got, one)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("listed attacks (-want +got):\n%s", diff)
			}
		})
	}
}
