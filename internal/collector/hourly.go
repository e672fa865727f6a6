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

// The collector keeps no individual flows for past hours. Instead it registers each query about
// whole hours, and from then on counts that query's result for every hour. This works because the
// cluster queries the same links and customers each hour. The collector therefore needs no
// documents, and keeps counting while no node runs.

const (
	// maxHourGap is the longest time that may be missing from the counters of an hour that is still
	// treated as complete. It allows for the delay until a node's first query, or for a restart.
	maxHourGap = 6 * time.Minute
	// queryExpiry is how long an hourly query or one of its prefixes is still counted after it was
	// last requested.
	queryExpiry = 7 * 24 * time.Hour
	// These limits bound the number of hourly queries, and the prefixes and rows of each.
	maxHourlyQueries = 16
	maxPrefixes      = 200_000
	maxHourlyRows    = 200_000
)

// queryShape holds the parts of an hourly query other than its period and prefixes. Queries with
// the same shape share their counters.
type queryShape struct {
	By []flow.Column // ascending, without Time
	// Of specifies whether the query's prefixes are destination or source prefixes. It is 0 if the
	// query selects all flows.
	Of   flowspec.ComponentType
	Rest []flowspec.Component // other components shared by all matches
}

// registration records when the counting of a query or prefix began, and when it was last
// requested.
type registration struct{ Since, Asked time.Time }

// hourlyQuery is a registered query with its totals for the current hour.
type hourlyQuery struct {
	Shape    queryShape
	Span     registration
	Prefixes map[netip.Prefix]registration

	rowSums
	filter    *filter
	truncated bool
}

// shapeOf splits q into its shape and its prefixes. It fails if a match has no prefix, or if the
// matches differ in more than their prefixes.
func shapeOf(q *flow.SumQuery) (queryShape, []netip.Prefix, error) {
	s := queryShape{By: slices.DeleteFunc(slices.Sorted(slices.Values(q.By)), func(c flow.Column) bool { return c == flow.Time })}
	var prefixes []netip.Prefix
	for i, g := range flow.GroupMatches(q.Where) {
		differs := i > 0 && (g.Of != s.Of || !slices.EqualFunc(g.Common.Components, s.Rest, flowspec.Component.Equal))
		if differs || g.Of == 0 {
			return s, nil, errors.New("all matches in a query for past hours must be identical except for their prefixes")
		}
		s.Of, s.Rest = g.Of, g.Common.Components
		prefixes = append(prefixes, g.Prefixes...)
	}
	if len(s.By) == 0 {
		s.By = nil // Equal shapes must have the same JSON and ID.
	}
	if len(s.Rest) == 0 {
		s.Rest = nil
	}
	return s, prefixes, nil
}

// id returns the checksum that identifies the shape in stored files.
func (s *queryShape) id() uint32 {
	b, err := json.Marshal(s)
	if err != nil {
		panic(err) // Numbers and prefixes always marshal.
	}
	return crc32.ChecksumIEEE(b)
}

// prefixColumn returns the grouping column whose address shows which of the query's prefixes a row
// belongs to. It returns 0 if the query does not group by such a column.
func (s *queryShape) prefixColumn() flow.Column {
	for _, c := range s.By {
		bySource := s.Of == flowspec.SourcePrefix && c == flow.Source
		byDestination := s.Of == flowspec.DestinationPrefix && (c == flow.Destination || c == flow.DestinationNet)
		if bySource || byDestination {
			return c
		}
	}
	return 0
}

// rebuildFilter builds the query's filter from its current prefixes, and creates its totals if they
// do not exist yet.
func (c *hourlyQuery) rebuildFilter(s *servicePortSet) {
	var where []flowspec.Match
	for p := range c.Prefixes {
		m, err := flowspec.NewMatch(space.FamilyOf(p), append([]flowspec.Component{{Type: c.Shape.Of, Prefix: p}}, c.Shape.Rest...)...)
		if err == nil { // The match was already validated in the query.
			where = append(where, m)
		}
	}
	c.filter = newFilter(where)
	if c.sums == nil {
		c.rowSums = newRowSums(grouping{by: c.Shape.By, step: time.Hour, services: s})
	}
}

// add counts a flow if it is not an excluded duplicate and matches the query's components other
// than the prefix. The caller has checked that the flow matches one of the query's prefixes.
func (c *hourlyQuery) add(k *flowKey, s *trafficSum) {
	if !c.grouping.includes(k) || (len(c.Shape.Rest) > 0 && !c.filter.matches(k, s)) {
		return
	}
	c.addFlow(k, 0, *s)
	if len(c.sums) > maxHourlyRows {
		c.dropSmallerHalfOfRows()
	}
}

// dropSmallerHalfOfRows deletes the half of the rows with the fewest bytes. It deletes no more than
// half even if many rows have the same size, as they do with forged addresses.
func (c *hourlyQuery) dropSmallerHalfOfRows() {
	sizes := make([]uint64, 0, len(c.sums))
	for _, s := range c.sums {
		sizes = append(sizes, s.bytes)
	}
	slices.Sort(sizes)
	left := len(sizes) / 2
	half := sizes[left]
	maps.DeleteFunc(c.sums, func(_ flowKey, s *trafficSum) bool {
		if left == 0 || s.bytes > half {
			return false
		}
		left--
		return true
	})
	c.truncated = true
	c.byID = nil
}

// hourlyCounters holds the registered hourly queries and their totals for the current hour.
type hourlyCounters struct {
	file     string // path of the saved list of queries
	services *servicePortSet
	start    time.Time // start of the current hour
	// countingSince is the time at which counting began or resumed, which may be after the start of
	// the hour.
	countingSince  time.Time
	lastAdvance    time.Time // time up to which counting has run
	lastCheckpoint time.Time
	receivedFlows  bool // true if a flow arrived in this hour
	queries        map[uint32]*hourlyQuery
	// index maps addresses to queries. It is reset to nil when the queries change, and rebuilt when
	// the next flow is added.
	index *queryIndex
	// volumeQueryID identifies the query for the traffic of each interface, which is always
	// counted.
	volumeQueryID uint32
	changed       bool // true if the list needs to be saved
}

// loadHourlyCounters returns hourly counters for the queries that a previous run saved in dir.
func loadHourlyCounters(dir string, s *servicePortSet, now time.Time, log *slog.Logger) (*hourlyCounters, error) {
	h := &hourlyCounters{file: filepath.Join(dir, "questions.json"), services: s, start: now.Truncate(time.Hour), countingSince: now, lastAdvance: now, queries: map[uint32]*hourlyQuery{}}
	var list []*hourlyQuery
	b, err := os.ReadFile(h.file)
	if err == nil && (json.Unmarshal(b, &list) != nil || slices.Contains(list, nil)) {
		log.Warn("the list of hourly queries is damaged; the leader registers them again within an hour", "moved_to", h.file+".damaged")
		list, err = nil, os.Rename(h.file, h.file+".damaged")
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("cannot read the list of hourly queries: %w; remove %s to start with an empty list", err, h.file)
	}
	for _, c := range list {
		h.queries[c.Shape.id()] = c
	}
	// The traffic of each interface is counted even if no node queries it. This records, from the
	// collector's first day on, which exporters sent flows.
	volume := queryShape{By: []flow.Column{flow.Exporter, flow.Input}}
	h.volumeQueryID = volume.id()
	if h.queries[h.volumeQueryID] == nil {
		h.queries[h.volumeQueryID] = &hourlyQuery{Shape: volume, Span: registration{now, now}}
	}
	for _, c := range h.queries {
		c.rebuildFilter(s)
	}
	return h, nil
}

// register starts counting the query with shape s for the given prefixes. If the query or a prefix
// is already registered, it renews the registration.
func (h *hourlyCounters) register(s queryShape, prefixes []netip.Prefix, now time.Time) error {
	c := h.queries[s.id()]
	added := c == nil
	if added {
		if len(h.queries) >= maxHourlyQueries {
			return fmt.Errorf("the limit of %d hourly queries is reached; a query expires %d days after its last use",
				maxHourlyQueries, queryExpiry/(24*time.Hour))
		}
		c = &hourlyQuery{Shape: s, Span: registration{Since: now}, Prefixes: map[netip.Prefix]registration{}}
	}
	more := 0
	for _, p := range prefixes {
		if _, known := c.Prefixes[p]; !known {
			more++
		}
	}
	if len(c.Prefixes)+more > maxPrefixes {
		return fmt.Errorf("an hourly query may cover at most %d prefixes", maxPrefixes)
	}
	c.Span.Asked = now
	for _, p := range prefixes {
		before, known := c.Prefixes[p]
		if !known {
			before.Since = now
		}
		c.Prefixes[p] = registration{before.Since, now}
	}
	if added || more > 0 {
		h.queries[s.id()] = c
		h.changed = true
		h.index = nil
		c.rebuildFilter(h.services)
	}
	return nil
}

// snapshotQueries returns a copy of the registered queries without their totals, for saving to
// disk.
func (h *hourlyCounters) snapshotQueries() []hourlyQuery {
	var out []hourlyQuery
	for _, c := range h.queries {
		out = append(out, hourlyQuery{Shape: c.Shape, Span: c.Span, Prefixes: maps.Clone(c.Prefixes)})
	}
	return out
}

func (h *hourlyCounters) add(k *flowKey, s *trafficSum) {
	h.receivedFlows = true
	if h.index == nil {
		h.index = newQueryIndex(h.queries)
	}
	h.index.add(k, s)
}

// maxClockJump is the largest change of the clock between two updates that counts as continuous
// operation. After a larger jump, such as a suspension, the flows in between are considered lost.
const maxClockJump = 2 * time.Minute

// advance records the current time, and reports whether the hour must be closed because it has
// ended or the clock has jumped.
func (h *hourlyCounters) advance(now time.Time) bool {
	if now.Sub(h.lastAdvance).Abs() > maxClockJump {
		return true
	}
	h.lastAdvance = now
	return now.Sub(h.start) >= time.Hour
}

// newBlock returns a block without rows for the query with the given ID. The block covers the
// counted part of the current hour up to the given end time.
func (h *hourlyCounters) newBlock(id uint32, end time.Time) block {
	c := h.queries[id]
	b := block{Shape: id, From: latestTime(h.start, h.countingSince, c.Span.Since), To: end, Cut: c.truncated, Heard: h.receivedFlows}
	for p, s := range c.Prefixes {
		if s.Since.Sub(b.From) <= maxHourGap {
			b.Prefixes = append(b.Prefixes, p)
		}
	}
	b.Prefixes = space.Fewest(b.Prefixes)
	return b
}

// toCounters converts totals to their stored form, with the names of exporters and interfaces
// resolved.
func toCounters(sums map[flowKey]*trafficSum, g *grouping, in nameResolver) []counter {
	out := make([]counter, 0, len(sums))
	for k, s := range sums {
		r := g.toRow(&k, in)
		r.Packets = s.packets
		r.Bytes = s.bytes
		r.Samples = s.samples
		r.Rate = s.rate
		out = append(out, counter(r))
	}
	return out
}

// closeHour ends the current, possibly partial, hour and returns its blocks. It resets the totals,
// and removes expired queries and prefixes.
func (h *hourlyCounters) closeHour(now time.Time, in nameResolver) []block {
	end, next := h.lastAdvance, h.start.Add(time.Hour)
	if end.After(next) {
		end = next
	}
	var out []block
	for id, c := range h.queries {
		if b := h.newBlock(id, end); b.From.Before(b.To) {
			b.Rows = toCounters(c.sums, &c.grouping, in)
			out = append(out, b)
		}
		c.rowSums = newRowSums(c.grouping)
		c.truncated = false
		expired := 0
		for p, s := range c.Prefixes {
			if now.Sub(s.Asked) > queryExpiry {
				delete(c.Prefixes, p)
				expired++
			}
		}
		switch {
		case id != h.volumeQueryID && now.Sub(c.Span.Asked) > queryExpiry:
			delete(h.queries, id)
		case expired > 0:
			c.rebuildFilter(h.services)
		}
	}
	h.index = nil
	h.countingSince = now
	if end.Equal(next) {
		h.countingSince = next
	}
	h.start = now.Truncate(time.Hour)
	h.lastAdvance = now
	h.receivedFlows = false
	h.changed = true
	return out
}

func latestTime(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
