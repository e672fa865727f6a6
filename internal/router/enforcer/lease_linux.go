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

// A lease makes the rules expire when the process stops renewing it, however the process ended. It
// consists of sets whose elements, the families IPv4 and IPv6, time out in the kernel. The
// leaseChain accepts every packet whose family is in none of these sets.
//
// Loading a saved ruleset restarts the timeouts, so the chain also accepts every packet after a
// wall-clock deadline.

const (
	leaseChain = "lease"
	// renewalsPerLease is the number of renewals per lease duration. It is low because each renewal
	// is a commit, which makes a running `nft list ruleset` start over.
	renewalsPerLease = 3
	// metaTime is NFT_META_TIME_NS (Linux 5.4), which the library lacks.
	metaTime expr.MetaKey = 30
)

// leaseSets is the number of lease sets. They are renewed alternately, because a packet's lookup
// can miss an element while it is being replaced.
const leaseSets = 2

// NewLeasedTable is like NewTable, but the rules stop taking effect when the duration lease has
// elapsed since the last renewal. A zero lease does not expire. For the argument untracked, see
// Config.Untracked.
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

// addLease adds the lease sets and the leaseChain to a new table. It does nothing if the table has
// no lease.
func (t *Table) addLease(w *batchWriter) error {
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

// fillLeaseChain writes the rules that accept all packets once the lease has expired. The lease
// starts now.
func (t *Table) fillLeaseChain(w *batchWriter) {
	t.renewed = time.Now()
	timedOut := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyNFPROTO, Register: 1},
		&expr.Lookup{SourceRegister: 1, SetName: t.leaseSet(0).Name, Invert: true},
		&expr.Lookup{SourceRegister: 1, SetName: t.leaseSet(1).Name, Invert: true},
	}
	pastDeadline := []expr.Any{
		&expr.Meta{Key: metaTime, Register: 1},
		&expr.Byteorder{Op: expr.ByteorderHton, SourceRegister: 1, DestRegister: 1, Len: 8, Size: 8},
		&expr.Cmp{Op: expr.CmpOpGt, Register: 1, Data: bigEndianBytes(uint64(t.renewed.Add(t.lease).UnixNano()), 8)},
	}
	w.addRule(leaseChain, timedOut, verdictExprs(expr.VerdictAccept, ""))
	w.addRule(leaseChain, pastDeadline, verdictExprs(expr.VerdictAccept, ""))
}

// Leased reports whether the table exists in the kernel with an unexpired lease, which an earlier
// process may have started.
func (t *Table) Leased() bool {
	c, err := connectNftables()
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

// pastDeadline reports whether the wall-clock deadline in the kernel's leaseChain has passed, as it
// may have after a saved ruleset was loaded.
func (t *Table) pastDeadline(c *nftables.Conn) bool {
	// The error is ignored, because a table that an older version wrote has no such chain.
	rules, _ := c.GetRules(t.table, &nftables.Chain{Name: leaseChain})
	for _, rule := range rules {
		for _, e := range rule.Exprs {
			if deadline, ok := e.(*expr.Cmp); ok {
				return bytes.Compare(bigEndianBytes(uint64(time.Now().UnixNano()), 8), deadline.Data) > 0
			}
		}
	}
	return false
}

// startHandover enforces p in a temporary second table if a table with an unexpired lease is about
// to be recreated. Without the second table, packets would pass unfiltered for a moment during that
// commit. It returns a function that removes the second table. Errors are ignored: they cause only
// that brief gap, and a leftover table expires.
func (t *Table) startHandover(p *TableSpec) (done func()) {
	if t.chains != nil || t.lease == 0 || !t.Leased() {
		return func() {}
	}
	second := NewLeasedTable(t.table.Name+".handover", t.interfaces, minExpiry, t.untracked...)
	_, _ = second.writeTable(p)
	return func() { _ = second.Close() }
}

// Maintain verifies that the table is unchanged since it was programmed, and renews its lease when
// due. It expects to be called once per counterInterval. After an error, the next Program rewrites
// the whole table.
func (t *Table) Maintain() error {
	// Consider the wall clock too, because it may have been changed.
	age := max(time.Since(t.renewed), time.Since(t.renewed.Round(0)).Abs())
	return t.verifyAndRenew(age+counterInterval/2 >= t.lease/renewalsPerLease || !t.Leased())
}

// Renew is like Maintain, but renews the lease even if renewal is not due.
func (t *Table) Renew() error { return t.verifyAndRenew(true) }

func (t *Table) verifyAndRenew(renew bool) error {
	err := t.verify()
	if err == nil {
		err = t.syncBypassChain()
	}
	if err == nil && renew && t.lease > 0 {
		err = t.rewriteChain(leaseChain, t.renewLease)
	}
	if err != nil {
		t.chains = nil
		return fmt.Errorf("table %q has changed since it was programmed: %w", t.table.Name, err)
	}
	return nil
}

func (t *Table) renewLease(w *batchWriter) error {
	t.renewals++
	t.fillLeaseChain(w)
	w.FlushSet(t.leaseSet(t.renewals))
	return w.SetAddElements(t.leaseSet(t.renewals), t.leaseElements())
}
