package decide_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

const survey = "ipv4 proto udp sport 53"

// exceptionWorld has an exception of one day for the survey's answers to 198.51.100.7.
func exceptionWorld(t *testing.T) *world {
	t.Helper()
	w := signatureWorld(t, nil)
	w.must(policy.Mitigated, reason.Mitigated, w.signed("a", survey))
	w.must(policy.Refused, reason.Malformed, &decide.WithdrawRequest{ID: 1, LegitimateFor: 365 * 24 * time.Hour})
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: 24 * time.Hour})
	return w
}

func TestExceptionHoldsForOtherAttacks(t *testing.T) {
	w := exceptionWorld(t)
	w.must(policy.Observed, reason.Excepted, w.signed("b", survey))
	w.must(policy.Observed, reason.Excepted, w.signed("without-signatures"))
	w.must(policy.Mitigated, reason.Mitigated, w.signed("c", survey, "ipv4 proto udp len 900"))
	same(t, "the survey", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
	same(t, "another flood", true, w.firstRule("dst 198.51.100.7/32 proto udp sport 9 len 900") != nil)

	carpet := w.signed("d", survey)
	carpet.Signal.Targets = pfxs("198.51.100.0/24")
	carpet.Signal.Vector = attack.VectorDNSAmplification
	w.must(policy.Mitigated, reason.Mitigated, carpet)
	same(t, "the survey under a carpet", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
	same(t, "its neighbour", true, w.firstRule("dst 198.51.100.6/32 proto udp sport 53") != nil)
}

func TestJoinedTargetsSpareAnException(t *testing.T) {
	w := signatureWorld(t, nil, &inventory.Policy{
		Name: "joins", Priority: 2, Require: inventory.RequireCleanSignature, Action: attack.Action{Kind: attack.Discard},
		Aggregate: inventory.Aggregate{MinTargets: 2, MinShare: 50, WidestIPv4: 30, WidestIPv6: 64},
	})
	w.must(policy.Mitigated, reason.Mitigated, w.signed("a", survey))
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	for range 2 { // later reports change nothing
		for id, target := range []string{"198.51.100.4/32", "198.51.100.6/32"} {
			neighbour := w.signed(fmt.Sprint("neighbour-", id), survey)
			neighbour.Signal.Targets = pfxs(target)
			neighbour.Signal.BitsPerSecond += float64(w.now.Unix())
			w.decide(neighbour)
		}
		same(t, "the host between the victims", true, w.firstRule("dst 198.51.100.5/32 proto udp sport 53") != nil)
		same(t, "the survey", false, w.firstRule("dst 198.51.100.7/32 proto udp sport 53") != nil)
		w.now = w.now.Add(10 * time.Second)
	}
}

func TestExceptionEnds(t *testing.T) {
	w := exceptionWorld(t)
	w.now = w.now.Add(24 * time.Hour)
	w.must(policy.Refused, reason.UnknownException, &decide.RemoveExceptionRequest{ID: 1})
	w.must(policy.Mitigated, reason.Mitigated, w.signed("b", survey))

	w = exceptionWorld(t)
	w.must(policy.Ended, reason.Withdrawn, &decide.RemoveExceptionRequest{ID: 1})
	w.must(policy.Mitigated, reason.Mitigated, w.signed("b", survey))
}

func TestExceptionNeedsLevelFive(t *testing.T) {
	w := worldAt(t, policy.LevelDefence, oneRouter(100)...)
	w.must(policy.Mitigated, reason.Mitigated, w.signed("a", survey))
	w.must(policy.Refused, reason.Level, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
}

func TestFalseAlarmOutlastsItsException(t *testing.T) {
	w := exceptionWorld(t)
	same(t, "the exception holds", true, w.s.HasException(1))
	w.must(policy.Ended, reason.Withdrawn, &decide.RemoveExceptionRequest{ID: 1})
	m, _ := w.s.Mitigation(1)
	same(t, "the exception holds", false, w.s.HasException(1))
	same(t, "it was a false alarm", true, m.FalseAlarm)
}

func TestUnspecificExceptionLetsNoOtherVectorIn(t *testing.T) {
	w := signatureWorld(t, nil)
	w.must(policy.Mitigated, reason.Mitigated, w.signed("a", "ipv4 proto udp"))
	w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	w.must(policy.Observed, reason.Excepted, w.signed("b", "ipv4 proto udp len 900"))
	memcached := w.signed("c", "ipv4 proto udp sport 11211")
	memcached.Signal.Vector = attack.VectorMemcachedAmplification
	w.must(policy.Mitigated, reason.Mitigated, memcached)
}
