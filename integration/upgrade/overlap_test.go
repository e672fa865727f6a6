package upgrade

import (
	"bytes"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// These rules are announced by the node in the folder overlap; see overlapCommands. Routers
// evaluate floodRule before scannerRule, because its destination is more specific. From level 4 on,
// composedRule precedes both, and keeps the scanner's packets discarded.
const (
	floodRule    = "dst 203.0.113.7/32 proto udp => rate 8Mbps"
	scannerRule  = "dst 203.0.113.0/25 src 198.51.100.200/32 => discard"
	composedRule = "dst 203.0.113.7/32 src 198.51.100.200/32 => discard"
	hostMatch    = "dst 203.0.113.200/32 proto udp => "
)

// TestUpgradeAndFinalizeKeepRules opens a killed node of each build, on which mitigations overlap.
// Its records must be complete, and neither the upgrade nor finalizing nor a restart may change a
// rule.
func TestUpgradeAndFinalizeKeepRules(t *testing.T) {
	eachBuild(t, func(t *testing.T, b build) {
		b.record(t, recordOverlap)
		var marks raiseMarks
		if b.level < 4 {
			marks.uncomposed = []uint64{1, 2, 3, 4, 5, 6}
			marks.resorted = hostMatch + "rate 1Gbps"
		}
		stored := b.storedNode(t, "overlap")
		want := b.readLines(t, "overlap", "rules.txt")
		c, stop := stored.lead(t, stored.open(t))
		stored.checkRecords(t, c, marks)
		checkRules(t, c, "after the upgrade", want)

		write(t, c, &decide.FinalizeRequest{Level: policy.LevelMax})
		if got := c.State().Level(); got != policy.LevelMax {
			t.Errorf("cluster level after finalize = %d, want %d", got, policy.LevelMax)
		}
		checkRules(t, c, "after finalize", want)

		stop()
		c, _ = stored.lead(t, stored.open(t))
		checkRules(t, c, "after a restart", want)
	})
}

// TestJournalOfKilledNodeIsImported recovers the leader of a cluster of ba5567d7 whose nodes were all
// killed at once. Its newest log entries are only in its journal, a file that later builds do not
// write.
func TestJournalOfKilledNodeIsImported(t *testing.T) {
	b := build{"ba5567d7", 3}
	t.Run(b.commit, func(t *testing.T) {
		b.record(t, recordJournal)
		stored := b.storedNode(t, "journal")
		journal, err := os.ReadFile(filepath.Join(stored.dir, "raft.db-journal"))
		must(t, err)
		db, err := os.ReadFile(filepath.Join(stored.dir, "raft.db"))
		must(t, err)
		if target := []byte("scanner"); !bytes.Contains(journal, target) || bytes.Contains(db, target) {
			t.Fatalf("want the mitigation with the reason %q in the journal, and not in raft.db", target)
		}
		c := stored.open(t)
		_, err = c.Recover("the other nodes are lost")
		must(t, errors.Join(err, c.Close()))

		c, _ = stored.lead(t, stored.open(t))
		isMember := func(r *raftv1.Record) bool { return r.GetChange().GetPutMember() != nil }
		stored.checkRecords(t, c, raiseMarks{uncomposed: []uint64{1, 2}}, cmpopts.IgnoreSliceElements(isMember))
		checkRules(t, c, "after the recovery", []string{floodRule, scannerRule})
	})
}

// TestLaterMitigationsAreComposedWithOldOnes starts from mitigations that overlapped before rules
// were composed. They keep their rules, but later mitigations are composed with them.
func TestLaterMitigationsAreComposedWithOldOnes(t *testing.T) {
	b := build{"ba5567d7", 3}
	stored := b.storedNode(t, "overlap")
	c, _ := stored.lead(t, stored.open(t))
	// The operator's limit of M3 wins over the policy's stronger M4.
	others := slices.DeleteFunc(b.readLines(t, "overlap", "rules.txt"), func(r string) bool { return r == hostMatch+"rate 1Gbps" })
	with := func(rules ...string) []string { return slices.Concat(others, rules) }
	checkRules(t, c, "after the upgrade", with(hostMatch+"rate 1Gbps"))

	later := startLimit(t, c, hostMatch+"rate 100Mbps")
	checkRules(t, c, "with a stricter limit", with(hostMatch+"rate 100Mbps"))
	write(t, c, &decide.WithdrawRequest{ID: later})
	checkRules(t, c, "after the stricter limit", with(hostMatch+"rate 1Gbps"))

	// Withdrawing M3 uncovers the policy's limit. Restarting M1 composes it with scannerRule.
	write(t, c, &decide.WithdrawRequest{ID: 3})
	write(t, c, &decide.WithdrawRequest{ID: 1})
	startLimit(t, c, floodRule)
	checkRules(t, c, "after a restart of M1", with(composedRule, hostMatch+"rate 8Mbps"))
}

// write commits a request. It fails the test if the request is refused.
func write(t *testing.T, c *controller.Controller, r decide.Request) record.Verdict {
	t.Helper()
	out, err := c.Write(t.Context(), controller.Command{By: "admin/test", Reason: "test", Request: r})
	must(t, err)
	if v := out.Decision.Verdict; v.Kind == record.Refused {
		t.Fatalf("%T was refused: %+v", r, v)
	}
	return out.Decision.Verdict
}

// startLimit starts a mitigation with the given rule, whose action must be a rate limit.
func startLimit(t *testing.T, c *controller.Controller, text string) record.MitigationID {
	t.Helper()
	rule, err := flowspec.ParseRule(text)
	must(t, err)
	// The destination is the first component of a match.
	target := rule.Match.Components[0].Prefix
	rule.Match.Components = rule.Match.Components[1:]
	action := attack.Action{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(rule.Actions[0].Rate)}
	return write(t, c, &decide.StartRequest{Targets: []netip.Prefix{target}, Match: rule.Match, Action: action}).Mitigation
}

// checkRules compares the rules that the node announces with want, in any order.
func checkRules(t *testing.T, c *controller.Controller, when string, want []string) {
	t.Helper()
	got := routeTexts(c.State().Wanted(policy.WantedInput{}).Set)
	if diff := cmp.Diff(slices.Sorted(slices.Values(want)), got); diff != "" {
		t.Errorf("rules %s (-want +got):\n%s", when, diff)
	}
}
