// Package render prints rules as configuration that an operator can paste when tidegate's own BGP
// sessions are down. For Junos and IOS XR it prints local rules. For BIRD, ExaBGP and GoBGP it
// prints announcements for another speaker that still works.
//
// Rules renders a list of Item values in one Format, and Undo renders the commands that remove
// them. An item that the format cannot express exactly is never approximated; it becomes a Problem
// and a comment. Rules that only accept traffic are not rendered, because traffic is exempted by
// the absence of a rule. The package knows nothing about mitigations, routers or sessions, and
// depends only on package flowspec. "tidegate rules render" calls it with the rules that a node
// lists.
//
// BIRD 2.0.12, ExaBGP 4.2.21 and gobgp 3.10.0 load the output and announce equal rules (see
// TestRenderedConfigurationsLoad in package integration). The output for Junos and IOS XR follows
// the vendors' published syntax, and has not been tested on a router.
package render

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Format identifies the configuration syntax of a router or BGP daemon.
type Format uint8

// The supported formats.
const (
	Junos  Format = iota + 1 // Junos OS set commands: flow routes
	IOSXR                    // Cisco IOS XR class and policy maps
	BIRD                     // BIRD 2 include file: static protocols
	ExaBGP                   // ExaBGP 4: exabgpcli shell script
	GoBGP                    // GoBGP 3: gobgp shell script
)

// Formats returns all formats, in the order in which they are shown to users.
func Formats() []Format { return []Format{Junos, IOSXR, BIRD, ExaBGP, GoBGP} }

// String returns the format's name on the command line, such as "junos".
func (f Format) String() string {
	switch f {
	case Junos:
		return "junos"
	case IOSXR:
		return "iosxr"
	case BIRD:
		return "bird"
	case ExaBGP:
		return "exabgp"
	case GoBGP:
		return "gobgp"
	}
	return fmt.Sprintf("format %d", uint8(f))
}

// ParseFormat returns the format with the given name. The error lists the valid names.
func ParseFormat(name string) (Format, error) {
	var names []string
	for _, f := range Formats() {
		if f.String() == name {
			return f, nil
		}
		names = append(names, f.String())
	}
	return 0, fmt.Errorf("cannot render as %q: known formats are %s", name, strings.Join(names, ", "))
}

// Item is one rule to render.
type Item struct {
	Rule flowspec.Rule
	// RTBH is true if the item is a blackhole route (RFC 7999) instead of a FlowSpec rule. Rule
	// must then have only a destination, and all traffic to it is discarded.
	RTBH bool
	// Upstream names the providers that should also discard traffic for an RTBH route, or is empty.
	// No output format can send a request to providers, so an item with this field set always
	// becomes a Problem that tells the operator what to do.
	Upstream string
	// Diverted is true if the route diverts its prefix to Upstream, a scrubbing centre.
	Diverted bool
	// Note is added to the comment above the rule, and holds for example the mitigation's ID. Any
	// text is allowed: characters other than printable ASCII are replaced, and long text is
	// truncated.
	Note string
}

// Options holds settings that some formats need in addition to the rules.
type Options struct {
	// DiscardIPv4 and DiscardIPv6 are the next hops of RTBH routes. The routers discard traffic
	// that is routed to these addresses. BIRD, ExaBGP and GoBGP need them to announce an RTBH
	// route. Junos and IOS XR do not, because they discard the traffic locally.
	DiscardIPv4, DiscardIPv6 netip.Addr
}

// A Problem is an item that was left out of the configuration, with the reason.
type Problem struct {
	Item   Item
	Reason string // lower-case, without a full stop
}

// String formats the problem as one line of printable ASCII.
func (p Problem) String() string {
	return fmt.Sprintf("%s: %s", p.Item.describe(), sanitizeComment(p.Reason))
}

// Rules renders items as a configuration, and returns a problem for each item that it leaves out.
// The caller must show the problems, and exit with an error if there are any. Rules appear in the
// order in which routers apply them (RFC 8955 section 5.1), regardless of the order of items,
// followed by RTBH routes. The output is ASCII and deterministic. For an unknown format, Rules
// returns no text and a problem for every item.
func Rules(f Format, items []Item, o Options) ([]byte, []Problem) {
	d := f.dialect()
	if d == nil {
		return nil, unknownFormatProblems(f, items)
	}
	set := buildRenderSet(d, items, o)
	w := &writer{commentPrefix: d.commentPrefix()}
	w.writeHeader(f, set, d.instructions(set))
	d.writeConfig(w, set)
	return w.b, set.problems
}

// Undo renders the commands that remove the configuration that the function Rules produces for the
// same items. It omits items that Rules cannot render. Generate the undo commands together with the
// configuration and keep them: a later list of items lacks the rules that have ended, so its undo
// commands would leave those rules behind.
func Undo(f Format, items []Item, o Options) ([]byte, []Problem) {
	d := f.dialect()
	if d == nil {
		return nil, unknownFormatProblems(f, items)
	}
	set := buildRenderSet(d, items, o)
	w := &writer{commentPrefix: d.commentPrefix()}
	d.writeUndo(w, set)
	return w.b, nil
}

func unknownFormatProblems(f Format, items []Item) []Problem {
	var out []Problem
	for _, i := range items {
		out = append(out, Problem{Item: i, Reason: fmt.Sprintf("unknown output format: %s", f)})
	}
	return out
}

// A dialect implements the syntax of one Format.
type dialect interface {
	// commentPrefix returns the characters that begin a comment line.
	commentPrefix() string
	// renderMatch and renderActions return the conditions and the actions of a rule, as fragments
	// for writeConfig. They return an error if the format cannot express them.
	renderMatch(flowspec.Match) ([]string, error)
	renderActions([]flowspec.Action, flowspec.Family) ([]string, error)
	// routerSortsRules reports whether the router encodes and sorts the rules itself.
	routerSortsRules() bool
	// validateRTBH returns an error if an RTBH route for p cannot be rendered.
	validateRTBH(p netip.Prefix, o Options) error
	// instructions returns comment lines that explain how to load the output.
	instructions(renderSet) []string
	writeConfig(*writer, renderSet)
	writeUndo(*writer, renderSet)
}

func (f Format) dialect() dialect {
	switch f {
	case Junos:
		return junos{}
	case IOSXR:
		return iosxr{}
	case BIRD:
		return bird{}
	case ExaBGP:
		return exabgp{}
	case GoBGP:
		return gobgp{}
	}
	return nil
}

// A renderedItem is an item that the format can express, with its conditions and actions in that
// format.
type renderedItem struct {
	item           Item
	name           string // stable name; see ruleName
	family         flowspec.Family
	prefix         netip.Prefix // the destination of an RTBH route
	match, actions []string
}

// A renderSet holds the rendered items and the problems from which the output is written.
type renderSet struct {
	options  Options
	rules    []renderedItem // in RFC 8955 section 5.1 order
	routes   []renderedItem // RTBH routes, sorted by prefix
	problems []Problem
}

// filterByFamily returns the rendered items of family f.
func filterByFamily(f flowspec.Family, pieces []renderedItem) []renderedItem {
	var out []renderedItem
	for _, p := range pieces {
		if p.family == f {
			out = append(out, p)
		}
	}
	return out
}

// families returns the FlowSpec address families, IPv4 first.
func families() [2]flowspec.Family { return [...]flowspec.Family{flowspec.IPv4, flowspec.IPv6} }

// buildRenderSet sorts and renders the items. An item becomes a problem if the dialect cannot
// express it, if it duplicates another item, or if the router could reorder it in a way that
// changes how packets are treated.
func buildRenderSet(d dialect, items []Item, o Options) renderSet {
	s := renderSet{options: o}
	items = slices.Clone(items)
	slices.SortStableFunc(items, compareItems)
	seen := make(map[string]bool) // rule names and rendered matches
	for _, i := range items {
		p, err := s.renderItem(d, i)
		renderedMatch := fmt.Sprint(p.family, p.prefix, p.match)
		switch {
		case err == nil && seen[p.name]:
			err = fmt.Errorf("another rule of this list has the same match")
		case err == nil && seen[renderedMatch]:
			err = fmt.Errorf("another rule of this list matches the same packets and renders identically in this format")
		}
		switch {
		case err != nil:
			s.problems = append(s.problems, Problem{Item: i, Reason: err.Error()})
			continue
		case i.RTBH:
			s.routes = append(s.routes, p)
		default:
			s.rules = append(s.rules, p)
		}
		seen[p.name], seen[renderedMatch] = true, true
	}
	if d.routerSortsRules() {
		s.rejectOrderInversions()
	}
	return s
}

func compareItems(a, b Item) int {
	if a.RTBH != b.RTBH {
		if a.RTBH {
			return 1
		}
		return -1
	}
	return cmp.Or(flowspec.Compare(a.Rule.Match, b.Rule.Match), strings.Compare(a.Upstream, b.Upstream))
}

// renderItem converts an item to the syntax of dialect d, or returns an error that explains why the
// item cannot be rendered.
func (s *renderSet) renderItem(d dialect, i Item) (renderedItem, error) {
	if err := i.Rule.Validate(); err != nil {
		return renderedItem{}, err
	}
	p := renderedItem{item: i, name: ruleName(i), family: i.Rule.Match.Family}
	if i.RTBH {
		dst, ok := i.Rule.Match.Destination()
		if !ok || len(i.Rule.Match.Components) != 1 || len(i.Rule.Actions) != 0 {
			return renderedItem{}, fmt.Errorf("an RTBH route must have a destination, and no other condition or action")
		}
		p.prefix = dst
		if i.Diverted {
			return p, fmt.Errorf("this prefix is diverted, and must not be discarded: announce it to %s from your edge router, or call them", i.Upstream)
		}
		if i.Upstream != "" {
			return p, fmt.Errorf("only the provider can discard this traffic before it fills the circuit: "+
				"announce the address from your edge router "+
				"with the communities in the Upstream document for %s, or call the provider; %q shows them",
				i.Upstream, "tidegate document list --kind Upstream -o yaml")
		}
		return p, d.validateRTBH(dst, s.options)
	}
	if onlyAccepts(i.Rule.Actions) {
		return renderedItem{}, fmt.Errorf("the rule only accepts traffic, and could bypass other rules; accept rules are not rendered")
	}
	for _, c := range i.Rule.Match.Components {
		if err := validateMasks(c); err != nil {
			return renderedItem{}, err
		}
	}
	var err error
	if p.match, err = d.renderMatch(i.Rule.Match); err != nil {
		return renderedItem{}, err
	}
	p.actions, err = d.renderActions(i.Rule.Actions, p.family)
	return p, err
}

// onlyAccepts reports whether actions have no effect on a packet other than ending the evaluation.
func onlyAccepts(actions []flowspec.Action) bool {
	for _, a := range actions {
		if a.Type != flowspec.TrafficAction || a.Sample || a.Continue {
			return false
		}
	}
	return true
}

// validateMasks rejects a bitmask operator without bits. Such an operator has the same result for
// every packet, so no format renders it.
func validateMasks(c flowspec.Component) error {
	for _, op := range c.Ops {
		if c.Type.IsBitmask() && op.Value == 0 {
			return fmt.Errorf("%s: an empty bit mask has the same result for every packet", c.Type)
		}
	}
	return nil
}

// nameHashBytes is the number of hash bytes in a rule's name. In a list of 10,000 rules, the chance
// of a collision is 1 in 5 million. One of the colliding rules then becomes a Problem.
const nameHashBytes = 6

// ruleName returns the name of the item in configurations. The name is stable, because it depends
// only on the match's key and on whether the item is an RTBH route.
func ruleName(i Item) string {
	kind := "flow:"
	if i.RTBH {
		kind = "rtbh:"
	}
	sum := sha256.Sum256([]byte(kind + string(i.Rule.Match.Key())))
	return "tidegate-" + hex.EncodeToString(sum[:nameHashBytes])
}

// describe formats the item as one line of printable ASCII.
func (i Item) describe() string {
	text := i.Rule.String()
	switch {
	case i.Upstream != "":
		text = "upstream " + i.Rule.Match.String()
	case i.RTBH:
		text = "rtbh " + i.Rule.Match.String()
	}
	if i.Note != "" {
		text = i.Note + ": " + text
	}
	return sanitizeComment(text)
}

// maxCommentLength is the length in bytes after which sanitizeComment truncates text.
const maxCommentLength = 400

// sanitizeComment converts text to one line of printable ASCII, so that it cannot break out of a
// comment.
func sanitizeComment(text string) string {
	var b strings.Builder
	for _, r := range text {
		if b.Len() == maxCommentLength {
			return b.String() + "..."
		}
		if r < ' ' || r > '~' {
			r = '?'
		}
		b.WriteRune(r)
	}
	return b.String()
}

// A writer accumulates the lines of the output.
type writer struct {
	commentPrefix string
	b             []byte
}

func (w *writer) writeLine(format string, args ...any) {
	w.b = append(fmt.Appendf(w.b, format, args...), '\n')
}

// writeComments writes each line as a comment. The lines must be fixed text or have passed through
// sanitizeComment.
func (w *writer) writeComments(lines ...string) {
	for _, l := range lines {
		w.writeLine("%s %s", w.commentPrefix, l)
	}
}

// writeHeader writes the opening comment: a summary, the loading instructions, and the items that
// were not rendered.
func (w *writer) writeHeader(f Format, s renderSet, instructions []string) {
	w.writeComments(fmt.Sprintf("tidegate rules as %s: %d FlowSpec rules, %d RTBH routes.", f, len(s.rules), len(s.routes)))
	w.writeComments(instructions...)
	w.writeComments("These rules never expire, and tidegate's safety checks no longer cover them. "+
		"Generate the undo commands now and save them:",
		fmt.Sprintf("  tidegate rules render --format %s --undo", f))
	if len(s.problems) > 0 {
		w.writeComments(fmt.Sprintf("NOT RENDERED, %d:", len(s.problems)))
	}
	for _, p := range s.problems {
		w.writeComments("  " + p.String())
	}
}
