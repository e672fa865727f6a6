package linkusage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	ledger "github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// queryTimeout is the timeout of one query to the flow store.
	answerTime = 2 * time.Minute
	// maxDayFailures is how often the queries for one day may fail, while the store otherwise
	// works, before the day is abandoned.
	patience = 3
	// maxGap is how much of an hour's flows may be missing without preventing the day from counting
	// as clean.
	maxGap = 10 * time.Minute
)

// hourlyQuerier queries the flow store hour by hour, and keeps the traffic history of earlier days.
type asker struct {
	store  flow.Store
	usual  *usual
	joins  joins
	failed map[failure]int
	probed time.Time // when the store last had recent flows
}

// failureKey identifies the queries of one day for counting their failures.
type failure struct {
	day   ledger.Day
	usual bool // historyOnly is true for the queries that load the day into the traffic history.
}

func newAsker(s flow.Store) *asker {
	return &asker{store: s, usual: newUsual(), joins: make(joins), failed: make(map[failure]int)}
}

// hasGivenUp reports whether day d was abandoned because its queries failed.
func (a *asker) hopeless(d ledger.Day) bool { return a.failed[failure{day: d}] >= patience }

// fillDay queries the finished hours that d still lacks. It first loads the preceding days into the
// traffic history. It returns errPending if the store may still deliver a recent hour.
func (a *asker) fill(ctx context.Context, n *network, d *day, now time.Time) error {
	for earlier := d.day - 1; earlier >= d.day-askedDays; earlier-- {
		if f := (failure{day: earlier, usual: true}); !a.usual.knows(earlier) && a.failed[f] < patience {
			err := a.learn(ctx, n, earlier)
			if err != nil {
				err = a.blame(ctx, f, now, err)
			}
			if err != nil && !errors.As(err, new(dayError)) {
				// A failure of one day is ignored, because the other days provide the baseline.
				return err
			}
		}
	}
	over := hoursOver(d.day, now)
	var pending error
	for hour := range hoursOfDay {
		if d.hours&(1<<hour) != 0 || over&(1<<hour) == 0 {
			continue
		}
		from := d.day.Time().Add(time.Duration(hour) * time.Hour)
		switch h, err := a.hour(ctx, n, d, from, now); {
		case incomplete(err):
			pending = errPending
		case err != nil:
			return a.blame(ctx, failure{day: d.day}, now, err)
		default:
			d.add(n, hour, h)
		}
	}
	if d.over() && len(d.entered) == 0 {
		err := fmt.Errorf("cannot judge %s: %w", d.day, cmp.Or(d.damage, flow.ErrNoFlows))
		// The day is reset so that it is queried again if the whole store turns out to be empty.
		*d = *newDay(d.day)
		return a.blame(ctx, failure{day: d.day}, now, err)
	}
	if pending != nil {
		return cmp.Or(a.probe(ctx, now), pending)
	}
	return nil
}

// registerQueries sends the hourly queries for the next hour, which has not begun. This is cheap
// for any store, and makes the collector count the flows for these queries from now on.
func (a *asker) register(ctx context.Context, n *network, now time.Time) error {
	from, h := now.Truncate(time.Hour).Add(time.Hour), &hourly{}
	for _, q := range append(a.queries(n, newDay(0), from, h), query{SumQuery: sent(from, from.Add(time.Hour), n.space)}) {
		if _, err := a.ask(ctx, q.SumQuery, h); err != nil && !incomplete(err) {
			return err
		}
	}
	return nil
}

// boundQuery is a query together with the destination for its result rows.
type query struct {
	flow.SumQuery
	rows *[]flow.Row
}

// hourQueries returns the queries for the hour that starts at from, except the volume query. Their
// results go into h.
func (a *asker) queries(n *network, d *day, from time.Time, h *hourly) []query {
	to := from.Add(time.Hour)
	out := []query{{withFlags(sent(from, to, n.space)), &h.sent}, {answers(from, to, n.space), &h.answers}, {arrived(from, to, n.space), &h.arrived}}
	for f := range families {
		if n.has[f] {
			out = append(out, query{familyVolume(from, to, f), &h.family[f]})
		}
	}
	if official := a.blind(n, d); len(official) > 0 {
		out = append(out, query{received(from, to, official), &h.received})
	}
	return out
}

// loadHistoryDay queries the traffic volumes of a whole day, and adds them to the traffic history.
func (a *asker) learn(ctx context.Context, n *network, of ledger.Day) error {
	d := newDay(of)
	h := hourly{}
	from := of.Time()
	to := (of + 1).Time()
	var err error
	if h.volume, err = a.ask(ctx, volume(from, to), &h); err != nil {
		return err
	}
	d.add(n, 0, &h)
	if official := a.blind(n, d); len(official) > 0 {
		h = hourly{}
		if h.received, err = a.ask(ctx, received(from, to, official), &h); err != nil {
			return err
		}
		d.add(n, 0, &h)
	}
	a.usual.add(d)
	return nil
}

// queryHour runs the queries for one hour. If the store still lacks flows maxStoreDelay after the
// hour has ended, they are assumed not to have been recorded, and the result is marked as missing
// data.
func (a *asker) hour(ctx context.Context, n *network, d *day, from, now time.Time) (*hourly, error) {
	h, to := &hourly{}, from.Add(time.Hour)
	late := now.After(to.Add(lateStore))
	for i, q := range append([]query{{volume(from, to), &h.volume}}, a.queries(n, d, from, h)...) {
		rows, err := a.ask(ctx, q.SumQuery, h)
		if q.rows == &h.sent && (len(rows) >= maxRows || errors.Is(err, flow.ErrNoFlows)) {
			// Retry without TCP flags, because they multiply the rows and older counters lack them.
			rows, err = a.ask(ctx, sent(from, to, n.space), h)
		}
		*q.rows = rows
		h.missing = h.missing || err != nil
		switch {
		case err == nil:
		case errors.Is(err, flow.ErrDamaged):
			h.damage = err
			return h, nil
		case !late || !incomplete(err):
			return nil, err
		case i == 0 && len(rows) == 0:
			return h, nil
		}
	}
	return h, nil
}

// isIncomplete reports whether err means that the store works, but lacks flows of the queried
// period.
func incomplete(err error) bool { return errors.Is(err, flow.ErrNoFlows) || errors.Is(err, errNotAll) }

// errPending indicates that the store works and may still deliver the flows of a recent hour.
var errPending = errors.New("waiting for the flow store")

// dayError is a failure of one day that does not affect other days.
type dayError struct{ error }

// errMissingField indicates that the store does not record a field that the classification needs.
var errLacking = errors.New("without them nothing can be said of links")

// errPartialResult is returned together with the rows if the store does not yet have all flows of
// the queried period.
var errNotAll = errors.New("the store does not have all flows of that time yet")

// runQuery runs one query, and records in h whether flows were missing or uncounted. It returns
// errMissingField if the store cannot filter or group by a required field.
func (a *asker) ask(ctx context.Context, q flow.SumQuery, h *hourly) ([]flow.Row, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	answer, err := a.store.Sum(ctx, q)
	if err == nil && len(q.Where) == 0 && len(answer.Rows) == 0 {
		err = flow.ErrNoFlows
	}
	if err != nil {
		return nil, fmt.Errorf("cannot query the flows of %s: %w", q.From.Format("2006-01-02 15:04"), err)
	}
	for _, u := range answer.Unknown {
		if what := lacking(u); what != "" {
			return nil, fmt.Errorf("the flow store does not record %s: %w", what, errLacking)
		}
	}
	if !slices.Contains(q.By, flow.DestinationNet) {
		// The received query is excluded, because its official prefixes may contain links.
		h.uncounted = append(h.uncounted, answer.Uncounted...)
	}
	h.missing = h.missing || answer.Missing > maxGap
	if !answer.Until.IsZero() && answer.Until.Before(q.To) {
		return answer.Rows, errNotAll
	}
	return answer.Rows, nil
}

// requiredFieldName returns the name of the field that the store lacks according to u, or "" if the
// field is not required.
func lacking(u flow.Unknown) string {
	switch {
	case u.Component != 0:
		return "the " + u.Component.String() + " of packets"
	case u.Column == flow.Source, u.Column == flow.Destination, u.Column == flow.DestinationNet:
		return "addresses"
	case u.Column == flow.Protocol:
		return "protocols"
	case u.Column == flow.SourceService, u.Column == flow.DestinationService:
		return "ports"
	}
	return ""
}

// attributeFailure determines whether err affects only the day of f, or the whole store. In the
// latter case it returns the store's error. A day whose flows are missing or damaged is abandoned
// at once, without an error. Other failures return a dayError and count toward maxDayFailures.
func (a *asker) blame(ctx context.Context, f failure, now time.Time, err error) error {
	if errors.Is(err, errLacking) {
		return err
	}
	if err := a.probe(ctx, now); err != nil {
		return err
	}
	a.failed[f]++
	if incomplete(err) || errors.Is(err, flow.ErrDamaged) {
		a.failed[f] = patience
		return nil
	}
	return dayError{err}
}

// checkStore returns nil if the store has recent flows. It tries several periods, because a new
// collector has only the last minute, and nfcapd has only finished files.
func (a *asker) probe(ctx context.Context, now time.Time) error {
	if now.Equal(a.probed) {
		return nil
	}
	hour, minute := now.Add(-lateStore).Truncate(time.Hour), now.Truncate(time.Minute)
	var err error
	for _, q := range []flow.SumQuery{volume(hour.Add(-time.Hour), hour), volume(hour, now), volume(minute.Add(-time.Minute), minute)} {
		var rows []flow.Row
		if rows, err = a.ask(ctx, q, &hourly{}); len(rows) > 0 {
			a.probed = now
			return nil
		}
		if !incomplete(err) && !errors.Is(err, flow.ErrDamaged) {
			break
		}
	}
	return err
}

// unsampledCustomerPrefixes returns the official prefixes of the customers whose links all end at
// one interface for which the store has no flows.
func (a *asker) blind(n *network, d *day) []netip.Prefix {
	var out []netip.Prefix
	j := judgement{day: d, usual: a.usual}
	for _, l := range n.links {
		if len(l.customer.places) == 1 && !j.seesOwn(l) {
			out = append(out, l.customer.official...)
		}
	}
	return space.Fewest(out)
}
