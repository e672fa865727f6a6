package collector

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/policy/space"
)

// Past hours are not kept as flows. A question about whole hours is remembered, and its answer is counted for every hour from then on: the
// cluster asks about the same links and customers each hour. So the collector needs no documents, and goes on when no node runs.

const (
	// slack is how much of an hour may be missing: the time in which a node asks for the first time, or a restart.
	slack = 6 * time.Minute
	// forgotten is how long a question is counted after it was asked last.
	forgotten = 7 * 24 * time.Hour
	// What is remembered and counted at most.
	maxQuestions = 16
	maxPrefixes  = 200_000
	maxCounted   = 200_000
)

// shape is what questions about hours have in common, beside the prefixes that they are about.
type shape struct {
	By   []flow.Column          // ascending, without Time
	Of   flowspec.ComponentType // what the prefixes are; 0: the question is about all flows
	Rest []flowspec.Component   // what all matches ask for, too
}

// span is when something began to be counted, and when it was asked for last.
type span struct{ Since, Asked time.Time }

// counted is a question with its sums of the hour at hand.
type counted struct {
	Shape    shape
	Span     span
	Prefixes map[netip.Prefix]span

	rowSums
	filter *filter
	cut    bool
}

// shapeOf takes a question apart.
func shapeOf(q *flow.SumQuery) (shape, []netip.Prefix, error) {
	s := shape{By: slices.DeleteFunc(slices.Sorted(slices.Values(q.By)), func(c flow.Column) bool { return c == flow.Time })}
	var prefixes []netip.Prefix
	for i, g := range flow.Groups(q.Where) {
		differs := i > 0 && (g.Of != s.Of || !slices.EqualFunc(g.Rest.Components, s.Rest, flowspec.Component.Equal))
		if differs || g.Of == 0 {
			return s, nil, errors.New("matches of a question about past hours may differ in their prefixes only")
		}
		s.Of, s.Rest = g.Of, g.Rest.Components
		prefixes = append(prefixes, g.Prefixes...)
	}
	if len(s.By) == 0 {
		s.By = nil // so that it has one form
	}
	if len(s.Rest) == 0 {
		s.Rest = nil
	}
	return s, prefixes, nil
}

// id tells shapes apart in files.
func (s *shape) id() uint32 {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // numbers and prefixes
	}
	return crc32.ChecksumIEEE(b)
}

// column is the one that tells the prefixes apart in rows.
func (s *shape) column() flow.Column {
	for _, c := range s.By {
		bySource := s.Of == flowspec.SourcePrefix && c == flow.Source
		byDestination := s.Of == flowspec.DestinationPrefix && (c == flow.Destination || c == flow.DestinationNet)
		if bySource || byDestination {
			return c
		}
	}
	return 0
}

// prepare makes ready to count.
func (c *counted) prepare(s *services) {
	var where []flowspec.Match
	for p := range c.Prefixes {
		m, err := flowspec.NewMatch(space.FamilyOf(p), append([]flowspec.Component{{Type: c.Shape.Of, Prefix: p}}, c.Shape.Rest...)...)
		if err == nil { // it was valid as a question
			where = append(where, m)
		}
	}
	c.filter = newFilter(where)
	if c.sums == nil {
		c.rowSums = newRowSums(grouping{by: c.Shape.By, step: time.Hour, services: s})
	}
}

// add counts a flow of one of the question's prefixes.
func (c *counted) add(k *key, s *sum) {
	if !c.grouping.counts(k) || (len(c.Shape.Rest) > 0 && !c.filter.takes(k, s)) {
		return
	}
	c.count(k, 0, *s)
	if len(c.sums) > maxCounted {
		c.shorten()
	}
}

// shorten drops the smaller half of the sums. Forged addresses make many of the same size: no more than half goes.
func (c *counted) shorten() {
	sizes := make([]uint64, 0, len(c.sums))
	for _, s := range c.sums {
		sizes = append(sizes, s.bytes)
	}
	slices.Sort(sizes)
	left := len(sizes) / 2
	half := sizes[left]
	maps.DeleteFunc(c.sums, func(_ key, s *sum) bool {
		if left == 0 || s.bytes > half {
			return false
		}
		left--
		return true
	})
	c.cut = true
	c.byID = nil
}

// hours are the questions that are counted.
type hours struct {
	file     string // where they are remembered
	services *services
	start    time.Time // of the hour at hand
	since    time.Time // when counting began, if that was later
	last     time.Time // until when it went on
	saved    time.Time // of the last checkpoint
	heard    bool      // some flow since then
	all      map[uint32]*counted
	index    *index // of all; nil after a change
	volume   uint32 // the one that is always counted
	changed  bool   // since it was written down
}

// openHours reads what was asked before.
func openHours(dir string, s *services, now time.Time, log *slog.Logger) (*hours, error) {
	h := &hours{file: filepath.Join(dir, "questions.json"), services: s, start: now.Truncate(time.Hour), since: now, last: now, all: map[uint32]*counted{}}
	var list []*counted
	b, err := os.ReadFile(h.file)
	if err == nil && (json.Unmarshal(b, &list) != nil || slices.Contains(list, nil)) {
		log.Warn("the list of hourly queries is damaged; the leader registers them again within an hour", "moved_to", h.file+".damaged")
		list, err = nil, os.Rename(h.file, h.file+".damaged")
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("cannot read which questions are counted: %w; without %s the collector starts afresh", err, h.file)
	}
	for _, c := range list {
		h.all[c.Shape.id()] = c
	}
	// How much each interface had is always counted: from the first day on, it shows which exporters reported.
	volume := shape{By: []flow.Column{flow.Exporter, flow.Input}}
	h.volume = volume.id()
	if h.all[h.volume] == nil {
		h.all[h.volume] = &counted{Shape: volume, Span: span{now, now}}
	}
	for _, c := range h.all {
		c.prepare(s)
	}
	return h, nil
}

// remember has a question counted from now on.
func (h *hours) remember(s shape, prefixes []netip.Prefix, now time.Time) error {
	c := h.all[s.id()]
	added := c == nil
	if added {
		if len(h.all) >= maxQuestions {
			return fmt.Errorf("%d different questions are counted already; one is dropped %d days after it was asked last", maxQuestions, forgotten/(24*time.Hour))
		}
		c = &counted{Shape: s, Span: span{Since: now}, Prefixes: map[netip.Prefix]span{}}
	}
	more := 0
	for _, p := range prefixes {
		if _, known := c.Prefixes[p]; !known {
			more++
		}
	}
	if len(c.Prefixes)+more > maxPrefixes {
		return fmt.Errorf("a question is about more than %d prefixes", maxPrefixes)
	}
	c.Span.Asked = now
	for _, p := range prefixes {
		before, known := c.Prefixes[p]
		if !known {
			before.Since = now
		}
		c.Prefixes[p] = span{before.Since, now}
	}
	if added || more > 0 {
		h.all[s.id()] = c
		h.changed = true
		h.index = nil
		c.prepare(h.services)
	}
	return nil
}

// questions is a copy of what is counted, to write it down.
func (h *hours) questions() []counted {
	var out []counted
	for _, c := range h.all {
		out = append(out, counted{Shape: c.Shape, Span: c.Span, Prefixes: maps.Clone(c.Prefixes)})
	}
	return out
}

func (h *hours) add(k *key, s *sum) {
	h.heard = true
	if h.index == nil {
		h.index = newIndex(h.all)
	}
	h.index.add(k, s)
}

// stopped is how long nothing may have happened in a machine that runs. After a longer pause, what came meanwhile is lost.
const stopped = 2 * time.Minute

// advance notes the time, and reports whether to close the hour.
func (h *hours) advance(now time.Time) bool {
	if now.Sub(h.last).Abs() > stopped {
		return true
	}
	h.last = now
	return now.Sub(h.start) >= time.Hour
}

// block returns a question's block for the current hour, without rows.
func (h *hours) block(id uint32, end time.Time) block {
	c := h.all[id]
	b := block{Shape: id, From: latest(h.start, h.since, c.Span.Since), To: end, Cut: c.cut, Heard: h.heard}
	for p, s := range c.Prefixes {
		if s.Since.Sub(b.From) <= slack {
			b.Prefixes = append(b.Prefixes, p)
		}
	}
	b.Prefixes = space.Fewest(b.Prefixes)
	return b
}

func counters(sums map[key]*sum, g *grouping, in names) []counter {
	out := make([]counter, 0, len(sums))
	for k, s := range sums {
		r := g.row(&k, in)
		r.Packets = s.packets
		r.Bytes = s.bytes
		r.Samples = s.samples
		r.Rate = s.rate
		out = append(out, counter(r))
	}
	return out
}

// close closes the current, possibly partial, hour and returns its counters.
func (h *hours) close(now time.Time, in names) []block {
	end, next := h.last, h.start.Add(time.Hour)
	if end.After(next) {
		end = next
	}
	var out []block
	for id, c := range h.all {
		if b := h.block(id, end); b.From.Before(b.To) {
			b.Rows = counters(c.sums, &c.grouping, in)
			out = append(out, b)
		}
		c.rowSums = newRowSums(c.grouping)
		c.cut = false
		gone := 0
		for p, s := range c.Prefixes {
			if now.Sub(s.Asked) > forgotten {
				delete(c.Prefixes, p)
				gone++
			}
		}
		switch {
		case id != h.volume && now.Sub(c.Span.Asked) > forgotten:
			delete(h.all, id)
		case gone > 0:
			c.prepare(h.services)
		}
	}
	h.index = nil
	if h.since = now; end.Equal(next) {
		h.since = next
	}
	h.start = now.Truncate(time.Hour)
	h.last = now
	h.heard = false
	h.changed = true
	return out
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
