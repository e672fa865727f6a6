package enforcer

import (
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Table manages an nftables table of family inet in the network namespace of the calling thread. It
// owns that table exclusively and overwrites changes made by other processes. It is not safe for
// concurrent use.
type Table struct {
	table      *nftables.Table
	interfaces []string
	hops       map[netip.Addr]bool // next hops with a routing table
	lease      time.Duration       // 0 if the rules do not expire
	renewals   int
	renewed    time.Time
	verified   verifiedState
	untracked  []netip.Prefix
	firewall   firewall // firewall state that the bypassChain was written for

	// These fields mirror the kernel's table. chains is nil if that state is unknown: before the
	// first Program and after a failure.
	chains   map[string][]NftRule
	limits   map[string]Limit
	counters map[string]bool
	// fixedRules counts, per chain, the nftables rules that Table adds by itself and that are not
	// part of the TableSpec, such as those of the lease.
	fixedRules map[string]int
}

// NewTable returns a Table with the given name, without creating it in the kernel. Its rules apply
// to packets that arrive on one of interfaces, or on any interface if the list is empty.
func NewTable(name string, interfaces []string) *Table {
	interfaces = slices.Compact(slices.Sorted(slices.Values(interfaces)))
	return &Table{table: &nftables.Table{Family: nftables.TableFamilyINet, Name: name}, interfaces: interfaces, hops: map[netip.Addr]bool{}}
}

// basePriority is the hook priority of the base chain. It precedes fragment reassembly (-400), so
// that rules can match fragments.
const basePriority = -450

// socketBuffer is the size of the netlink socket buffers, which must hold a whole batch and its
// acknowledgements. With the default size, a batch of 1,000 rules returns an error although the
// kernel may have applied it.
const socketBuffer = 64 << 20

func connectNftables() (*nftables.Conn, error) {
	return nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error {
		if err := c.SetReadBuffer(socketBuffer); err != nil {
			return err
		}
		return c.SetWriteBuffer(socketBuffer)
	}))
}

// Program updates the kernel's table to match p in one transaction, so each packet sees either the
// old or the new rules. It writes just the chains that differ, and reports whether there were any.
// The counters of remaining rules are preserved.
func (t *Table) Program(p *TableSpec) (changed bool, err error) {
	hops := map[netip.Addr]bool{}
	for i := range p.Rules {
		if hop := p.Rules[i].NextHop; hop.IsValid() {
			hops[hop] = true
		}
	}
	if err := t.addRedirectRoutes(hops); err != nil {
		return false, err
	}
	defer t.startHandover(p)()
	changed, err = t.writeTable(p)
	if err != nil && t.chains != nil {
		t.chains = nil // Retry by recreating the whole table.
		changed, err = t.writeTable(p)
	}
	if err != nil {
		t.chains = nil
		return false, fmt.Errorf("cannot program table %q: %w", t.table.Name, err)
	}
	t.pruneRedirectRoutes(hops)
	return changed, nil
}

// writeTable writes the differences between p and the known table contents in one transaction, and
// reports whether there were any. If the contents are unknown, it recreates the table.
func (t *Table) writeTable(p *TableSpec) (bool, error) {
	c, err := connectNftables()
	if err != nil {
		return false, err
	}
	fresh := t.chains == nil
	if fresh {
		// Delete any table left by a killed process. Adding it first makes the deletion succeed if
		// there is none.
		c.AddTable(t.table)
		c.DelTable(t.table)
		c.AddTable(t.table)
		t.fixedRules = map[string]int{}
		t.chains = map[string][]NftRule{}
		t.limits = map[string]Limit{}
		t.counters = map[string]bool{}
	}
	chains, limits, counts := indexSpec(p)
	w := t.newBatchWriter(c)
	write := t.prepareChains(w, p)
	if fresh {
		if err := errors.Join(t.addInterfaces(w), t.addLease(w), t.addFragmentChains(w)); err != nil {
			return false, err
		}
	}
	gone := keysMissingFrom(t.chains, chains)
	if len(write) == 0 && len(gone) == 0 && !fresh {
		return false, nil
	}
	for _, name := range keysMissingFrom(counts, t.counters) {
		c.AddObj(&nftables.NamedObj{Table: t.table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	for _, name := range keysMissingFrom(limits, t.limits) {
		c.AddObj(limitObject(t.table, limits[name]))
	}
	for _, ch := range write {
		if ch.Name == BaseChain {
			t.addEarlyAcceptRules(w, BaseChain)
		}
		if err := w.fillChain(ch); err != nil {
			return false, err
		}
	}
	for _, name := range gone {
		c.FlushChain(&nftables.Chain{Table: t.table, Name: name})
	}
	for _, name := range gone {
		c.DelChain(&nftables.Chain{Table: t.table, Name: name})
	}
	for _, name := range keysMissingFrom(t.counters, counts) {
		c.DeleteObject(&nftables.NamedObj{Table: t.table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	for _, name := range keysMissingFrom(t.limits, limits) {
		c.DeleteObject(limitObject(t.table, t.limits[name]))
	}
	if err := c.Flush(); err != nil {
		return false, err
	}
	t.chains = chains
	t.limits = limits
	t.counters = counts
	t.verified = verifiedState{}
	return true, nil
}

// rewriteChain flushes a chain that is not part of the TableSpec, and calls the function fill to
// add its new rules in the same transaction. It then verifies the table.
func (t *Table) rewriteChain(chain string, fill func(*batchWriter) error) error {
	c, err := connectNftables()
	if err != nil {
		return err
	}
	w := t.newBatchWriter(c)
	w.flushChain(chain)
	if err := fill(w); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return err
	}
	t.verified = verifiedState{} // the digest has changed
	return t.verify()
}

// prepareChains flushes the chains of p that have changed and creates those that are new. It
// returns both kinds, which the caller must fill.
func (t *Table) prepareChains(w *batchWriter, p *TableSpec) (write []*Chain) {
	for i := range p.Chains {
		ch := &p.Chains[i]
		old, known := t.chains[ch.Name]
		if known && reflect.DeepEqual(old, ch.Lines) {
			continue
		}
		write = append(write, ch)
		if known {
			w.flushChain(ch.Name)
		} else {
			w.addChain(ch.Name)
		}
	}
	return write
}

// indexSpec returns the chains, limits and counters of p, keyed by name.
func indexSpec(p *TableSpec) (chains map[string][]NftRule, limits map[string]Limit, counts map[string]bool) {
	chains = make(map[string][]NftRule, len(p.Chains))
	limits = make(map[string]Limit, len(p.Limits))
	counts = make(map[string]bool, len(p.Rules))
	for _, c := range p.Chains {
		chains[c.Name] = c.Lines
	}
	for _, l := range p.Limits {
		limits[l.Name] = l
	}
	for i := range p.Rules {
		for _, name := range []string{p.Rules[i].Matched, p.Rules[i].Discarded} {
			if name != "" {
				counts[name] = true
			}
		}
	}
	return chains, limits, counts
}

// keysMissingFrom returns the sorted keys of a that are not in b.
func keysMissingFrom[A, B any](a map[string]A, b map[string]B) []string {
	var out []string
	for k := range a {
		if _, ok := b[k]; !ok {
			out = append(out, k)
		}
	}
	slices.Sort(out)
	return out
}

func limitObject(t *nftables.Table, l Limit) *nftables.NamedObj {
	e := &expr.Limit{Type: expr.LimitTypePktBytes, Rate: l.Rate, Burst: l.Burst, Over: true, Unit: expr.LimitTimeSecond}
	if l.Packets {
		e.Type = expr.LimitTypePkts
	}
	return &nftables.NamedObj{Table: t, Name: l.Name, Type: nftables.ObjTypeLimit, Obj: e}
}

// Counts holds the packet and byte values of a counter.
type Counts struct{ Packets, Bytes uint64 }

// Counters returns the counters of the table, keyed by the names in CompiledRule.
func (t *Table) Counters() (map[string]Counts, error) {
	out := map[string]Counts{}
	if len(t.counters) == 0 {
		return out, nil
	}
	c, err := connectNftables()
	if err != nil {
		return nil, err
	}
	all, err := c.GetNamedObjects(t.table)
	if err != nil {
		return nil, fmt.Errorf("cannot read the counters of table %q: %w", t.table.Name, err)
	}
	for _, o := range all {
		if n, ok := o.(*nftables.NamedObj); ok {
			if v, ok := n.Obj.(*expr.Counter); ok {
				out[n.Name] = Counts{Packets: v.Packets, Bytes: v.Bytes}
			}
		}
	}
	return out, nil
}

// Close removes the table, if there is one.
func (t *Table) Close() error {
	c, err := connectNftables()
	if err != nil {
		return err
	}
	c.AddTable(t.table) // The table must exist to be deleted.
	c.DelTable(t.table)
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot remove table %q: %w", t.table.Name, err)
	}
	t.chains = nil
	t.pruneRedirectRoutes(nil)
	return nil
}

// batchWriter adds chains, rules and sets to an nftables batch.
type batchWriter struct {
	*nftables.Conn
	table      *nftables.Table
	fixedRules map[string]int // shared with Table.fixedRules
}

func (t *Table) newBatchWriter(c *nftables.Conn) *batchWriter {
	return &batchWriter{Conn: c, table: t.table, fixedRules: t.fixedRules}
}

// addRule appends a rule that is not part of the TableSpec to the named chain, and counts it in
// fixedRules.
func (w *batchWriter) addRule(chain string, parts ...[]expr.Any) {
	w.AddRule(&nftables.Rule{Table: w.table, Chain: &nftables.Chain{Table: w.table, Name: chain}, Exprs: slices.Concat(parts...)})
	w.fixedRules[chain]++
}

func (w *batchWriter) flushChain(name string) {
	w.FlushChain(&nftables.Chain{Table: w.table, Name: name})
	delete(w.fixedRules, name)
}

func (w *batchWriter) addChain(name string) {
	c := &nftables.Chain{Table: w.table, Name: name}
	if at, hooked := map[string]nftables.ChainPriority{BaseChain: basePriority, survivorsChain: basePriority + 1}[name]; hooked {
		accept := nftables.ChainPolicyAccept
		c.Type = nftables.ChainTypeFilter
		c.Hooknum = nftables.ChainHookPrerouting
		c.Priority = &at
		c.Policy = &accept
	}
	w.AddChain(c)
}

// fillChain appends the rules of ch to its chain in the kernel, which must be empty.
func (w *batchWriter) fillChain(ch *Chain) error {
	chain := &nftables.Chain{Table: w.table, Name: ch.Name}
	for i := range ch.Lines {
		exprs, err := w.ruleExprs(&ch.Lines[i])
		if err != nil {
			return err
		}
		r := &nftables.Rule{Table: w.table, Chain: chain, Exprs: exprs}
		if c := ch.Lines[i].Comment; c != "" {
			r.UserData = userdata.AppendString(nil, userdata.TypeComment, c)
		}
		w.AddRule(r)
	}
	return nil
}

// interfaceSet is the name of the set of filtered interfaces. The set is not anonymous, because the
// nftables library marks anonymous sets as big-endian, and nft then lists empty interface names.
const interfaceSet = "interfaces"

func (t *Table) addInterfaces(w *batchWriter) error {
	var elements []nftables.SetElement
	for _, name := range t.interfaces {
		key := make([]byte, unix.IFNAMSIZ)
		copy(key, name)
		elements = append(elements, nftables.SetElement{Key: key})
	}
	_, err := w.fillSet(&nftables.Set{Table: t.table, Name: interfaceSet, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}, elements)
	return err
}

// addEarlyAcceptRules writes the first rules of the named chain. They accept packets from
// unfiltered interfaces, and all packets once the lease has expired.
func (t *Table) addEarlyAcceptRules(w *batchWriter, chain string) {
	if len(t.interfaces) > 0 {
		elsewhere := []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Lookup{SourceRegister: 1, SetName: interfaceSet, Invert: true}}
		w.addRule(chain, elsewhere, verdictExprs(expr.VerdictAccept, ""))
	}
	if t.lease > 0 {
		w.addRule(chain, verdictExprs(expr.VerdictJump, leaseChain))
	}
}

// maxElementsPerMessage keeps a list of set elements below the netlink attribute limit of 65,535
// octets.
const maxElementsPerMessage = 400

// addAnonymousSet adds a constant anonymous set and returns the expression that looks up register 1
// in it.
func (w *batchWriter) addAnonymousSet(key nftables.SetDatatype, elements []nftables.SetElement, interval bool) (*expr.Lookup, error) {
	return w.fillSet(&nftables.Set{Table: w.table, Anonymous: true, Constant: true, Interval: interval, KeyType: key}, elements)
}

// fillSet adds s with its elements, split across messages if necessary, and returns the expression
// that looks up register 1 in it.
func (w *batchWriter) fillSet(s *nftables.Set, elements []nftables.SetElement) (*expr.Lookup, error) {
	s.Size = uint32(len(elements))
	first := elements[:min(len(elements), maxElementsPerMessage)]
	if err := w.AddSet(s, first); err != nil {
		return nil, err
	}
	more := *s
	// The kernel allows adding to an anonymous set before its first use, but the library does not.
	more.Anonymous = false
	for part := range slices.Chunk(elements[len(first):], maxElementsPerMessage) {
		if err := w.SetAddElements(&more, part); err != nil {
			return nil, err
		}
	}
	return &expr.Lookup{SourceRegister: 1, SetName: s.Name, SetID: s.ID}, nil
}
