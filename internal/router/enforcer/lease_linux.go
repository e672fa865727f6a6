package enforcer

import (
	"bytes"
	"fmt"
	"net/netip"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// The lease is a set whose elements, IPv4 and IPv6, time out in the kernel. The chain leaseChain accepts every packet whose family
// is not in it. So all rules stop acting when the process no longer renews the lease, however it has died.
// Loading a saved ruleset restarts those timeouts, so the chain also accepts every packet after a deadline by the wall clock.

const (
	leaseChain = "lease"
	// renewalsPerLease is low because each renewal is a commit, after which a running `nft list ruleset` starts again.
	renewalsPerLease = 3
	// metaTime is NFT_META_TIME_NS (Linux 5.4), which the library lacks.
	metaTime expr.MetaKey = 30
)

// leaseSets is how many such sets there are. They are renewed in turn, because packets can miss an element while it is replaced.
const leaseSets = 2

// NewLeasedTable is NewTable for rules that act only for so long after the last Renew. For untracked, see Config.
func NewLeasedTable(name string, interfaces []string, lease time.Duration, untracked ...netip.Prefix) *Table {
	t := NewTable(name, interfaces)
	t.lease = lease
	t.untracked = untracked
	return t
}

func (t *Table) leaseSet(n int) *nftables.Set {
	return &nftables.Set{Table: t.table, Name: fmt.Sprint("lease", n%leaseSets), KeyType: nftables.TypeNFProto, HasTimeout: true}
}

func (t *Table) leaseElements() []nftables.SetElement {
	return []nftables.SetElement{
		{Key: []byte{unix.NFPROTO_IPV4}, Timeout: t.lease},
		{Key: []byte{unix.NFPROTO_IPV6}, Timeout: t.lease},
	}
}

// addLease adds the sets and the chain to a new table, if that has a lease.
func (t *Table) addLease(w *writer) error {
	if t.lease == 0 {
		return nil
	}
	for n := range leaseSets {
		if err := w.AddSet(t.leaseSet(n), t.leaseElements()); err != nil {
			return err
		}
	}
	w.addChain(leaseChain)
	t.fillLeaseChain(w)
	return nil
}

func (t *Table) fillLeaseChain(w *writer) {
	t.renewed = time.Now()
	timedOut := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1},
		&expr.Lookup{SourceRegister: 1, SetName: t.leaseSet(0).Name, Invert: true},
		&expr.Lookup{SourceRegister: 1, SetName: t.leaseSet(1).Name, Invert: true},
	}
	pastDeadline := []expr.Any{
		&expr.Meta{Key: metaTime, Register: 1},
		&expr.Byteorder{Op: expr.ByteorderHton, SourceRegister: 1, DestRegister: 1, Len: 8, Size: 8},
		&expr.Cmp{Op: expr.CmpOpGt, Register: 1, Data: number(uint64(t.renewed.Add(t.lease).UnixNano()), 8)},
	}
	w.addRule(leaseChain, timedOut, verdict(expr.VerdictAccept, ""))
	w.addRule(leaseChain, pastDeadline, verdict(expr.VerdictAccept, ""))
}

// Leased reports whether the kernel has the table with a running lease, which may be that of an earlier process.
func (t *Table) Leased() bool {
	c, err := connect()
	if err != nil {
		return false
	}
	for n := range leaseSets {
		elements, err := c.GetSetElements(t.leaseSet(n))
		if err == nil && len(elements) > 0 {
			return !t.pastDeadline(c)
		}
	}
	return false
}

// pastDeadline reports whether the deadline in the kernel has passed, as in a saved copy.
func (t *Table) pastDeadline(c *nftables.Conn) bool {
	rules, _ := c.GetRules(t.table, &nftables.Chain{Name: leaseChain}) // the table of an earlier build has no such chain
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			if deadline, ok := e.(*expr.Cmp); ok {
				return bytes.Compare(number(uint64(time.Now().UnixNano()), 8), deadline.Data) > 0
			}
		}
	}
	return false
}

// handover enforces a plan in a second table while a running one is replaced, since packets pass for a moment during that commit.
// It returns the function that removes the second table. Errors are ignored: they cost those packets, and a leftover table expires.
func (t *Table) handover(p *TableSpec) (done func()) {
	if t.chains != nil || t.lease == 0 || !t.Leased() {
		return func() {}
	}
	second := NewLeasedTable(t.table.Name+".handover", t.interfaces, shortestExpiry, t.untracked...)
	_, _ = second.program(p)
	return func() { _ = second.Close() }
}

// Maintain checks that the table is as it was programmed, and renews its lease when that is due. It is called every countEvery.
// After an error the next Program writes all of the table again.
func (t *Table) Maintain() error {
	age := max(time.Since(t.renewed), time.Since(t.renewed.Round(0)).Abs()) // the wall clock may have been set
	return t.check(age+countEvery/2 >= t.lease/renewalsPerLease || !t.Leased())
}

// Renew is Maintain that always renews.
func (t *Table) Renew() error { return t.check(true) }

func (t *Table) check(renew bool) error {
	err := t.verify()
	if err == nil {
		err = t.followFirewall()
	}
	if err == nil && renew && t.lease > 0 {
		err = t.rewrite(leaseChain, t.renewLease)
	}
	if err != nil {
		t.chains = nil
		return fmt.Errorf("table %q is not as it was programmed: %w", t.table.Name, err)
	}
	return nil
}

func (t *Table) renewLease(w *writer) error {
	t.renewals++
	t.fillLeaseChain(w)
	w.FlushSet(t.leaseSet(t.renewals))
	return w.SetAddElements(t.leaseSet(t.renewals), t.leaseElements())
}
