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

// Table is an nftables table of family inet in the network namespace of the thread that calls its methods. It belongs to
// one Table alone: what another process writes into it is lost. It is not safe for concurrent use.
type Table struct {
	table      *nftables.Table
	interfaces []string
	hops       map[netip.Addr]bool // that have a routing table
	lease      time.Duration       // 0: the rules do not expire
	renewals   int
	renewed    time.Time
	verified   verified
	untracked  []netip.Prefix
	firewall   firewall // that the bypassChain was written for

	// What the kernel has; nil before the first Program and after a failure, when nobody knows.
	chains     map[string][]NftRule
	limits     map[string]Limit
	counts     map[string]bool
	fixedRules map[string]int // by chain: the nftables rules that are not lines of the plan
}

// NewTable returns the table of that name, without making it. Its rules act on what comes in by one of the interfaces, or
// by any if there are none.
func NewTable(name string, interfaces []string) *Table {
	interfaces = slices.Compact(slices.Sorted(slices.Values(interfaces)))
	return &Table{table: &nftables.Table{Family: nftables.TableFamilyINet, Name: name}, interfaces: interfaces, hops: map[netip.Addr]bool{}}
}

// priority is before the kernel puts fragments together (-400), so that rules see them.
const priority = -450

// socketBuffer is what a batch needs on its way to the kernel, and its acknowledgements on their way back. With the default
// 1,000 rules fail, and may be in the kernel all the same.
const socketBuffer = 64 << 20

func connect() (*nftables.Conn, error) {
	return nftables.New(nftables.WithSockOptions(func(c *netlink.Conn) error {
		if err := c.SetReadBuffer(socketBuffer); err != nil {
			return err
		}
		return c.SetWriteBuffer(socketBuffer)
	}))
}

// Program makes the table what the plan says, in one transaction: a packet meets the rules as they were or as they will
// be. It writes only chains that change, and returns whether there were any. Counters of rules that stay go on.
func (t *Table) Program(p *TableSpec) (changed bool, err error) {
	hops := map[netip.Addr]bool{}
	for i := range p.Rules {
		if hop := p.Rules[i].NextHop; hop.IsValid() {
			hops[hop] = true
		}
	}
	if err := t.route(hops); err != nil {
		return false, err
	}
	defer t.handover(p)()
	changed, err = t.program(p)
	if err != nil && t.chains != nil {
		t.chains = nil // whatever is there, begin anew
		changed, err = t.program(p)
	}
	if err != nil {
		t.chains = nil
		return false, fmt.Errorf("cannot program table %q: %w", t.table.Name, err)
	}
	t.unroute(hops)
	return changed, nil
}

func (t *Table) program(p *TableSpec) (bool, error) {
	c, err := connect()
	if err != nil {
		return false, err
	}
	fresh := t.chains == nil
	if fresh {
		// One that is left over from a process that was killed goes away; to delete it, it has to be there.
		c.AddTable(t.table)
		c.DelTable(t.table)
		c.AddTable(t.table)
		t.fixedRules = map[string]int{}
		t.chains = map[string][]NftRule{}
		t.limits = map[string]Limit{}
		t.counts = map[string]bool{}
	}
	chains, limits, counts := contents(p)
	w := t.writer(c)
	write := t.begin(w, p)
	if fresh {
		if err := errors.Join(t.addInterfaces(w), t.addLease(w), t.addFragmentChains(w)); err != nil {
			return false, err
		}
	}
	gone := missing(t.chains, chains)
	if len(write) == 0 && len(gone) == 0 && !fresh {
		return false, nil
	}
	for _, name := range missing(counts, t.counts) {
		c.AddObj(&nftables.NamedObj{Table: t.table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	for _, name := range missing(limits, t.limits) {
		c.AddObj(limitObject(t.table, limits[name]))
	}
	for _, ch := range write {
		if ch.Name == Base {
			t.addGuards(w, Base)
		}
		if err := w.fill(ch); err != nil {
			return false, err
		}
	}
	for _, name := range gone {
		c.FlushChain(&nftables.Chain{Table: t.table, Name: name})
	}
	for _, name := range gone {
		c.DelChain(&nftables.Chain{Table: t.table, Name: name})
	}
	for _, name := range missing(t.counts, counts) {
		c.DeleteObject(&nftables.NamedObj{Table: t.table, Name: name, Type: nftables.ObjTypeCounter, Obj: &expr.Counter{}})
	}
	for _, name := range missing(t.limits, limits) {
		c.DeleteObject(limitObject(t.table, t.limits[name]))
	}
	if err := c.Flush(); err != nil {
		return false, err
	}
	t.chains = chains
	t.limits = limits
	t.counts = counts
	t.verified = verified{}
	return true, nil
}

// rewrite empties a chain that is not part of the plan, and fills it in the same transaction.
func (t *Table) rewrite(chain string, fill func(*writer) error) error {
	c, err := connect()
	if err != nil {
		return err
	}
	w := t.writer(c)
	w.flushChain(chain)
	if err := fill(w); err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return err
	}
	t.verified = verified{} // the digest has changed
	return t.verify()
}

// begin empties the chains of the plan that are other than in the table, makes those that are not there, and returns both.
func (t *Table) begin(w *writer, p *TableSpec) (write []*Chain) {
	for i := range p.Chains {
		ch := &p.Chains[i]
		old, known := t.chains[ch.Name]
		if known && reflect.DeepEqual(old, ch.Lines) {
			continue
		}
		if write = append(write, ch); known {
			w.flushChain(ch.Name)
		} else {
			w.addChain(ch.Name)
		}
	}
	return write
}

// contents is what a plan puts into the table, by name.
func contents(p *TableSpec) (chains map[string][]NftRule, limits map[string]Limit, counts map[string]bool) {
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

// missing returns the keys of a that b does not have, in order.
func missing[A, B any](a map[string]A, b map[string]B) []string {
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

// Counts is what a counter has seen.
type Counts struct{ Packets, Bytes uint64 }

// Counters returns the counters of the table by name (see Planned).
func (t *Table) Counters() (map[string]Counts, error) {
	out := map[string]Counts{}
	if len(t.counts) == 0 {
		return out, nil
	}
	c, err := connect()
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
	c, err := connect()
	if err != nil {
		return err
	}
	c.AddTable(t.table) // to delete it, it has to be there
	c.DelTable(t.table)
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot remove table %q: %w", t.table.Name, err)
	}
	t.chains = nil
	t.unroute(nil)
	return nil
}

// writer writes chains into a batch.
type writer struct {
	*nftables.Conn
	table      *nftables.Table
	fixedRules map[string]int // that of the Table
}

func (t *Table) writer(c *nftables.Conn) *writer {
	return &writer{Conn: c, table: t.table, fixedRules: t.fixedRules}
}

// addRule appends a rule that is not a line of the plan.
func (w *writer) addRule(chain string, parts ...[]expr.Any) {
	w.AddRule(&nftables.Rule{Table: w.table, Chain: &nftables.Chain{Table: w.table, Name: chain}, Exprs: slices.Concat(parts...)})
	w.fixedRules[chain]++
}

func (w *writer) flushChain(name string) {
	w.FlushChain(&nftables.Chain{Table: w.table, Name: name})
	delete(w.fixedRules, name)
}

func (w *writer) addChain(name string) {
	c := &nftables.Chain{Table: w.table, Name: name}
	if at, hooked := map[string]nftables.ChainPriority{Base: priority, survivorsChain: priority + 1}[name]; hooked {
		accept := nftables.ChainPolicyAccept
		c.Type = nftables.ChainTypeFilter
		c.Hooknum = nftables.ChainHookPrerouting
		c.Priority = &at
		c.Policy = &accept
	}
	w.AddChain(c)
}

// fill writes the lines of a chain, which is empty.
func (w *writer) fill(ch *Chain) error {
	chain := &nftables.Chain{Table: w.table, Name: ch.Name}
	for i := range ch.Lines {
		exprs, err := w.line(&ch.Lines[i])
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

// interfaceSet holds the names of the interfaces. The library marks an anonymous set as big-endian, and nft then lists empty names.
const interfaceSet = "interfaces"

func (t *Table) addInterfaces(w *writer) error {
	var elements []nftables.SetElement
	for _, name := range t.interfaces {
		key := make([]byte, unix.IFNAMSIZ)
		copy(key, name)
		elements = append(elements, nftables.SetElement{Key: key})
	}
	_, err := w.fillSet(&nftables.Set{Table: t.table, Name: interfaceSet, KeyType: nftables.TypeIFName, KeyByteOrder: binaryutil.NativeEndian}, elements)
	return err
}

// addGuards begins a chain with the rules that accept packets from other interfaces, and all packets after the lease.
func (t *Table) addGuards(w *writer, chain string) {
	if len(t.interfaces) > 0 {
		elsewhere := []expr.Any{&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1}, &expr.Lookup{SourceRegister: 1, SetName: interfaceSet, Invert: true}}
		w.addRule(chain, elsewhere, verdict(expr.VerdictAccept, ""))
	}
	if t.lease > 0 {
		w.addRule(chain, verdict(expr.VerdictJump, leaseChain))
	}
}

// elementsAtOnce keeps a list of elements below the 65,535 octets that an attribute may have.
const elementsAtOnce = 400

// set adds an anonymous set and returns the look-up of register 1 in it.
func (w *writer) set(key nftables.SetDatatype, elements []nftables.SetElement, interval bool) (*expr.Lookup, error) {
	return w.fillSet(&nftables.Set{Table: w.table, Anonymous: true, Constant: true, Interval: interval, KeyType: key}, elements)
}

func (w *writer) fillSet(s *nftables.Set, elements []nftables.SetElement) (*expr.Lookup, error) {
	s.Size = uint32(len(elements))
	first := elements[:min(len(elements), elementsAtOnce)]
	if err := w.AddSet(s, first); err != nil {
		return nil, err
	}
	more := *s
	// The kernel allows adding to an anonymous set before its first use, but the library does not.
	more.Anonymous = false
	for part := range slices.Chunk(elements[len(first):], elementsAtOnce) {
		if err := w.SetAddElements(&more, part); err != nil {
			return nil, err
		}
	}
	return &expr.Lookup{SourceRegister: 1, SetName: s.Name, SetID: s.ID}, nil
}
