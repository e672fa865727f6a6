package controller

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
)

// networkDocuments returns an inventory of n customers with 2.5 links each on average, and a
// proportional number of protected blocks, routers and policies.
func networkDocuments(n int) []inventory.Document {
	var docs []inventory.Document
	link := 0
	address := func(base uint32, i int) netip.Addr {
		v := base + uint32(i)
		return netip.AddrFrom4([4]byte{byte(v >> 24), byte(v >> 16), byte(v >> 8), byte(v)})
	}
	for i := range n {
		c := &inventory.Customer{
			ID: inventory.CustomerID(fmt.Sprintf("customer-%05d", i)), Name: fmt.Sprintf("Customer %d of the network", i),
			Official: []netip.Prefix{netip.PrefixFrom(address(20<<24, i<<8), 24), netip.PrefixFrom(netip.AddrFrom16([16]byte{0x2a, 0x01, 0x0d, 0xb8, byte(i >> 8), byte(i)}), 48)},
			Contacts: []string{fmt.Sprintf("noc@customer-%05d.example", i)},
		}
		for range 2 + i%2 {
			c.Links = append(c.Links, inventory.Link{
				Prefix: netip.PrefixFrom(address(100<<24|64<<16, 4*link), 30), PE: fmt.Sprintf("pe%d", link%50), Interface: fmt.Sprintf("xe-%d/%d/%d.%d", link%4, link%3, link%48, link%4000), State: inventory.LinkInUse,
			})
			link++
		}
		docs = append(docs, c)
	}
	for i := range n / 100 {
		docs = append(docs, &inventory.ProtectedBlock{Name: fmt.Sprintf("block-%d", i), Kind: inventory.BlockInfrastructure, Prefixes: []netip.Prefix{netip.PrefixFrom(address(172<<24|16<<16, i<<8), 24)}})
	}
	for i := range n / 400 {
		docs = append(docs, &inventory.Router{
			Name: fmt.Sprintf("edge-%d", i), Address: address(127<<24, 100+i), ASN: 65001, Group: fmt.Sprintf("group-%d", i%5), Families: []flowspec.Family{flowspec.IPv4},
			Validation: inventory.ValidationDisabled, Profile: "bird", MaxPrefix: 100000,
		})
	}
	for i := range n / 40 {
		docs = append(docs, &inventory.Policy{Name: fmt.Sprintf("policy-%d", i), Priority: i, Customers: []inventory.CustomerID{inventory.CustomerID(fmt.Sprintf("customer-%05d", i))}, Action: attack.Action{Kind: attack.Discard}})
	}
	return docs
}

// TestLargeApplyReplicatesUnderManyMitigations applies the documents of 20,000 customers while
// 20,000 mitigations are active, and checks that a follower reaches the leader's state. It logs how
// long signals and routers would wait, but does not check these times because they depend on the
// machine.
//
//suite:slow
func TestLargeApplyReplicatesUnderManyMitigations(t *testing.T) {
	f := manyMitigations(t, 20_000)
	s := f.state.Load()
	c := &Controller{packer: f.packer, log: f.log}
	began := time.Now()
	cmd, err := c.prevalidateCommand(Command{By: operator, Reason: "test", RequestID: "r", Request: &decide.ApplyRequest{Documents: networkDocuments(20_000)}}, s)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("validated outside the decider in %s", time.Since(began))
	// Advance the state after the validation, as a concurrent lease entry would.
	if s, err = s.Apply(policy.Entry{Index: s.Index() + 1, At: s.At(), By: operator}, []policy.Change{&policy.PutLease{}}); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	b := newBatch(f.log, f.packer, s, s.At(), newSignalCache())
	w := &queuedWrite{cmd: cmd, done: make(chan struct{})}
	if !b.addWrite(w) || w.out.Decision.Verdict.Kind != policy.Mitigated {
		t.Fatalf("apply: verdict = %+v, want it added to the batch as Mitigated", w.out.Decision.Verdict)
	}
	t.Logf("decided in %s: %d octets, %d before compression", time.Since(began), len(b.data), b.size)
	follower := newFSM(f.log, f.packer, func(uint64, *policy.State) {})
	follower.state.Store(s)
	began = time.Now()
	if r, _ := follower.Apply(&raft.Log{Index: uint64(s.Index()) + 1, Data: b.data}).(applyResult); r.err != nil || r.conflict {
		t.Fatalf("follower Apply = %+v, want no error and no conflict", r)
	}
	t.Logf("applied by a follower in %s", time.Since(began))
	if follower.state.Load().Digest() != b.state.Digest() {
		t.Error("the follower's state digest differs from the leader's, want them equal")
	}
	if now := follower.state.Load(); now.LinkCount() != 50_000 || now.ActiveCount() != 20_000 {
		t.Errorf("got %d links and %d active mitigations, want 50000 and 20000", now.LinkCount(), now.ActiveCount())
	}
}
