package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// surveyMatch matches DNS responses. In these tests they are the legitimate results of a DNS
// survey.
const surveyMatch = "ipv4 proto udp sport 53"

// exceptionWorld returns a world with a one-day exception for surveyMatch at 198.51.100.7, created
// by withdrawing M1 as legitimate traffic.
func exceptionWorld(t *testing.T) *world {
	t.Helper()
	w := signatureWorld(t, nil)
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", surveyMatch))
	w.must(record.Refused, reason.Malformed, &decide.WithdrawRequest{ID: 1, LegitimateFor: 365 * 24 * time.Hour})
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: 24 * time.Hour})
	return w
}

// TestExceptionAppliesToLaterAttacks checks that later signals do not filter the excepted traffic,
// while other floods and neighbouring addresses are still mitigated.
func TestExceptionAppliesToLaterAttacks(t *testing.T) {
	// Unless its targets are changed, each signal is for the excepted address, 198.51.100.7.
	w := exceptionWorld(t)
	w.must(record.Observed, reason.Excepted, w.signatureSignal("b", surveyMatch))
	w.must(record.Observed, reason.Excepted, w.signatureSignal("without-signatures"))
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("c", surveyMatch, "ipv4 proto udp len 900"))
	expectEqual(t, "the excepted traffic is filtered", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
	expectEqual(t, "another flood is filtered", true, w.firstRule("dst 198.51.100.7/32 proto udp sport 9 len 900") != nil)

	carpet := w.signatureSignal("d", surveyMatch)
	carpet.Signal.Targets = pfxs("198.51.100.0/24")
	carpet.Signal.Vector = attack.VectorDNSAmplification
	w.must(record.Mitigated, reason.Mitigated, carpet)
	expectEqual(t, "the excepted traffic is filtered during carpet bombing", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
	expectEqual(t, "the neighbouring address is filtered", true, w.firstRule("dst 198.51.100.6/32 proto udp sport 53") != nil)
}

// TestAggregateExcludesExceptedTarget checks that aggregating attacks on neighbouring hosts does
// not filter the address whose traffic an exception declares legitimate.
func TestAggregateExcludesExceptedTarget(t *testing.T) {
	w := signatureWorld(t, nil, &inventory.Policy{
		Name: "joins", Priority: 2, Require: inventory.RequireCleanSignature, Action: attack.Action{Kind: attack.Discard},
		Aggregate: inventory.Aggregate{MinTargets: 2, MinShare: 50, WidestIPv4: 30, WidestIPv6: 64},
	})
	// The exception is for 198.51.100.7, which lies in the same /30 as the attacked .4 and .6.
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", surveyMatch))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	for range 2 { // the second round must change nothing
		for id, target := range []string{"198.51.100.4/32", "198.51.100.6/32"} {
			neighbour := w.signatureSignal(fmt.Sprint("neighbour-", id), surveyMatch)
			neighbour.Signal.Targets = pfxs(target)
			neighbour.Signal.BitsPerSecond += float64(w.now.Unix())
			w.decide(neighbour)
		}
		expectEqual(t, "the host between the victims is filtered", true, w.firstRule("dst 198.51.100.5/32 proto udp sport 53") != nil)
		expectEqual(t, "the excepted traffic is filtered", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
		w.now = w.now.Add(10 * time.Second)
	}
}

// TestExceptionEndsOnExpiryOrRemoval checks that excepted traffic is mitigated again once the
// exception has expired or has been removed.
func TestExceptionEndsOnExpiryOrRemoval(t *testing.T) {
	// The exception expires after its one day, and can then no longer be removed.
	w := exceptionWorld(t)
	w.now = w.now.Add(24 * time.Hour)
	w.must(record.Refused, reason.UnknownException, &decide.RemoveExceptionRequest{ID: 1})
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("b", surveyMatch))

	// The exception is removed before it expires.
	w = exceptionWorld(t)
	w.must(record.Ended, reason.Withdrawn, &decide.RemoveExceptionRequest{ID: 1})
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("b", surveyMatch))
}

// TestFalseAlarmFlagSurvivesExceptionRemoval checks that a mitigation that was withdrawn as
// legitimate traffic stays marked as a false alarm after its exception is removed.
func TestFalseAlarmFlagSurvivesExceptionRemoval(t *testing.T) {
	w := exceptionWorld(t)
	expectEqual(t, "HasException(1) before the removal", true, w.s.HasException(1))
	w.must(record.Ended, reason.Withdrawn, &decide.RemoveExceptionRequest{ID: 1})
	m, _ := w.s.Mitigation(1)
	expectEqual(t, "HasException(1) after the removal", false, w.s.HasException(1))
	expectEqual(t, "FalseAlarm of M1", true, m.FalseAlarm)
}

// TestBroadExceptionDoesNotCoverOtherVectors checks that an exception for all UDP covers a later
// UDP flood, but not memcached amplification.
func TestBroadExceptionDoesNotCoverOtherVectors(t *testing.T) {
	w := signatureWorld(t, nil)
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto udp"))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	w.must(record.Observed, reason.Excepted, w.signatureSignal("b", "ipv4 proto udp len 900"))
	memcached := w.signatureSignal("c", "ipv4 proto udp sport 11211")
	memcached.Signal.Vector = attack.VectorMemcachedAmplification
	w.must(record.Mitigated, reason.Mitigated, memcached)
}

// TestTrafficAboveExceptionBoundsIsMitigated checks that an exception covers traffic up to its
// bounds, and that a signal is mitigated if it exceeds the bit rate or packet rate, or reports that
// this exception is exceeded.
func TestTrafficAboveExceptionBoundsIsMitigated(t *testing.T) {
	// The signal starts out exactly at the bounds. The exception is named M1, after the mitigation
	// whose withdrawal created it.
	for _, row := range []struct {
		name   string
		change func(*attack.Signal)
		want   reason.Code
	}{
		{"at the bounds", func(*attack.Signal) {}, reason.Excepted},
		{"more bits", func(s *attack.Signal) { s.BitsPerSecond++ }, reason.Mitigated},
		{"more packets", func(s *attack.Signal) { s.PacketsPerSecond++ }, reason.Mitigated},
		{"more sources", func(s *attack.Signal) { s.ExceededExceptions = []string{"M1"} }, reason.Mitigated},
		{"another exception is exceeded", func(s *attack.Signal) { s.ExceededExceptions = []string{"E1"} }, reason.Excepted},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := signatureWorld(t, nil)
			w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", surveyMatch))
			bounds := record.ExceptionBounds{BitsPerSecond: 2e9, PacketsPerSecond: 2e5}
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour, Bounds: bounds})
			next := w.signatureSignal("b", surveyMatch)
			next.Signal.BitsPerSecond = bounds.BitsPerSecond
			next.Signal.PacketsPerSecond = bounds.PacketsPerSecond
			next.Signal.Signatures[0].AttackShare = 1
			row.change(&next.Signal)
			expectEqual(t, "reason", row.want, w.decide(next).Verdict.Reason.Code)
		})
	}
}

// plannedTransfer returns a request for an exception that starts in one hour and lasts for two.
func plannedTransfer(now time.Time) *decide.AddExceptionRequest {
	sender := flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Source(pfxs("192.0.2.128/28")[0])}}
	return &decide.AddExceptionRequest{
		Targets: pfxs("198.51.100.7/32"), Matches: []flowspec.Match{sender}, From: now.Add(time.Hour), Lifetime: 2 * time.Hour,
	}
}

// TestPlannedExceptionAppliesOnlyDuringItsPeriod checks that an exception for a planned transfer
// suppresses the mitigation of a UDP flood only during its period, and never that of an
// amplification attack.
func TestPlannedExceptionAppliesOnlyDuringItsPeriod(t *testing.T) {
	const transfer = "ipv4 proto udp dport 33001"
	for _, row := range []struct {
		name   string
		after  time.Duration
		vector attack.Vector
		match  string
		want   reason.Code
	}{
		{"before its start", 59 * time.Minute, attack.VectorUDPFlood, transfer, reason.Mitigated},
		{"after its start", 61 * time.Minute, attack.VectorUDPFlood, transfer, reason.Excepted},
		{"amplification meanwhile", 61 * time.Minute, attack.VectorNTPAmplification, "ipv4 proto udp sport 123", reason.Mitigated},
		{"after its end", 181 * time.Minute, attack.VectorUDPFlood, transfer, reason.Mitigated},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := signatureWorld(t, nil)
			w.must(record.Merged, reason.Excepted, plannedTransfer(w.now))
			w.now = w.now.Add(row.after)
			signal := w.signatureSignal("a", row.match)
			signal.Signal.Vector = row.vector
			expectEqual(t, "reason", row.want, w.decide(signal).Verdict.Reason.Code)
		})
	}
}

// TestPlannedExceptionDoesNotCoverOtherSources checks another detector's signals, with and without a
// signature, against an exception for the sources 192.0.2.128/28.
func TestPlannedExceptionDoesNotCoverOtherSources(t *testing.T) {
	for _, row := range []struct {
		name     string
		sources  []string
		excepted bool
	}{
		{"no sources", nil, true},
		{"its source", []string{"192.0.2.130/32"}, true},
		{"its source among others", []string{"192.0.2.0/25", "192.0.2.128/25"}, true},
		{"other sources", []string{"192.0.2.0/25"}, false},
	} {
		for _, matches := range [][]string{nil, {"ipv4 proto udp dport 33001"}} {
			w := signatureWorld(t, nil)
			w.must(record.Merged, reason.Excepted, plannedTransfer(w.now))
			w.now = w.now.Add(61 * time.Minute)
			signal := w.signatureSignal("a", matches...)
			signal.Signal.SourcePrefixes = pfxs(row.sources...)
			want := reason.Mitigated
			if row.excepted {
				want = reason.Excepted
			}
			if got := w.decide(signal).Verdict.Reason; got.Code != want {
				t.Errorf("%s, signatures %q: reason = %v, want %s", row.name, matches, got, want)
			}
		}
	}
}

// TestMalformedPlannedExceptionIsRefused checks that an exception is refused if its targets, match
// or period are missing or invalid.
func TestMalformedPlannedExceptionIsRefused(t *testing.T) {
	for name, change := range map[string]func(*decide.AddExceptionRequest){
		"no target":             func(r *decide.AddExceptionRequest) { r.Targets = nil },
		"nobody's target":       func(r *decide.AddExceptionRequest) { r.Targets = pfxs("198.18.99.1/32") },
		"every packet":          func(r *decide.AddExceptionRequest) { r.Matches[0].Components = nil },
		"every sender":          func(r *decide.AddExceptionRequest) { r.Matches[0].Components[0].Prefix = pfxs("0.0.0.0/0")[0] },
		"no end":                func(r *decide.AddExceptionRequest) { r.Lifetime = 0 },
		"two ends":              func(r *decide.AddExceptionRequest) { r.Until = r.From.Add(time.Hour) },
		"ends before it starts": func(r *decide.AddExceptionRequest) { r.Lifetime = -time.Minute },
		"in the past":           func(r *decide.AddExceptionRequest) { r.From = r.From.AddDate(0, 0, -1) },
		"too long":              func(r *decide.AddExceptionRequest) { r.Lifetime = 91 * 24 * time.Hour },
		"wrong year":            func(r *decide.AddExceptionRequest) { r.From = r.From.AddDate(2, 0, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			w := signatureWorld(t, nil)
			r := plannedTransfer(w.now)
			change(r)
			w.must(record.Refused, reason.Malformed, r)
		})
	}
}

// TestAddExceptionDoesNotModifyEarlierState checks that a State stays immutable when an exception
// is added, because snapshots are written from earlier States while the log advances.
func TestAddExceptionDoesNotModifyEarlierState(t *testing.T) {
	w := exceptionWorld(t)
	before := w.s
	w.must(record.Merged, reason.Excepted, plannedTransfer(w.now))
	expectEqual(t, "exceptions of the earlier state", 1, len(slices.Collect(before.Exceptions(w.now))))
}

// TestWiderFloodAboveExceptionRateIsMitigated checks that a flood that includes the excepted
// traffic and exceeds the exception's rate is discarded completely.
func TestWiderFloodAboveExceptionRateIsMitigated(t *testing.T) {
	w := signatureWorld(t, nil)
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto udp dport 443 len 1200-1300"))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour, Bounds: record.ExceptionBounds{BitsPerSecond: 1e9}})
	flood := w.signatureSignal("b", "ipv4 proto udp dport 443 len 1000-1400")
	flood.Signal.BitsPerSecond = 80e9
	w.decide(flood)
	w.expectRules("proto udp dport 443 len 1000-1400 => discard")
}

// TestExceptionBoundsCountOnlyItsOwnTraffic checks that a large flood lifts an exception only if
// the part on the excepted match and address exceeds the exception's rate.
func TestExceptionBoundsCountOnlyItsOwnTraffic(t *testing.T) {
	// The exception allows 1 Gbps of DNS responses to 198.51.100.7. The flood of 80 Gbps is 40 Gbps
	// per address of the /31, but only about 0.3 Gbps per address of the /24.
	for _, row := range []struct {
		name, target, match string
		discarded           bool
	}{
		{"a flood on other ports", "198.51.100.7/32", "ipv4 proto udp len 900", false},
		{"a flood on its port, and on a neighbour", "198.51.100.6/31", surveyMatch, true},
		{"carpet bombing with a low rate per address", "198.51.100.0/24", surveyMatch, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := signatureWorld(t, nil)
			w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", surveyMatch))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour, Bounds: record.ExceptionBounds{BitsPerSecond: 1e9}})
			flood := w.signatureSignal("b", row.match)
			flood.Signal.Targets = pfxs(row.target)
			flood.Signal.BitsPerSecond = 80e9
			w.must(record.Mitigated, reason.Mitigated, flood)
			expectEqual(t, "the excepted traffic is discarded", row.discarded, w.firstRule("dst 198.51.100.7/32 proto udp sport 53 len 900") != nil)
		})
	}
}
