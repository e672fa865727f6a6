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
	queryTimeout = 2 * time.Minute
	// maxDayFailures is how often the queries for one day may fail, while the store otherwise
	// works, before the day is abandoned.
	maxDayFailures = 3
	// maxGap is how much of an hour's flows may be missing without preventing the day from counting
	// as clean.
	maxGap = 10 * time.Minute
)

// hourlyQuerier queries the flow store hour by hour, and keeps the traffic history of earlier days.
type hourlyQuerier struct {
	store    flow.Store
	history  *trafficHistory
	votes    interfaceVotes
	failures map[failureKey]int
	probedAt time.Time // when the store last had recent flows
}

// failureKey identifies the queries of one day for counting their failures.
type failureKey struct {
	day         ledger.Day
	historyOnly bool // historyOnly is true for the queries that load the day into the traffic history.
}

func newHourlyQuerier(s flow.Store) *hourlyQuerier {
	return &hourlyQuerier{store: s, history: newTrafficHistory(), votes: make(interfaceVotes), failures: make(map[failureKey]int)}
}

// hasGivenUp reports whether day d was abandoned because its queries failed.
func (a *hourlyQuerier) hasGivenUp(d ledger.Day) bool {
	return a.failures[failureKey{day: d}] >= maxDayFailures
}

// queryMissingHours queries the finished hours that d still lacks. It first loads the preceding
// days into the traffic history. It returns errPending if the store may still deliver a recent
// hour.
func (a *hourlyQuerier) queryMissingHours(ctx context.Context, n *network, d *dayStats, now time.Time) error {
	for earlier := d.day - 1; earlier >= d.day-queriedHistoryDays; earlier-- {
		if f := (failureKey{day: earlier, historyOnly: true}); !a.history.hasDay(earlier) && a.failures[f] < maxDayFailures {
			err := a.loadHistoryDay(ctx, n, earlier)
			if err != nil {
				err = a.attributeFailure(ctx, f, now, err)
			}
			if err != nil && !errors.As(err, new(dayError)) {
				// The whole store has failed. A failure of just one day (a dayError) is ignored
				// instead, because the other days provide the baseline.
				return err
			}
		}
	}
	over := finishedHours(d.day, now)
	var pending error
	for hour := range hoursOfDay {
		if d.hours&(1<<hour) != 0 || over&(1<<hour) == 0 {
			continue
		}
		from := d.day.Time().Add(time.Duration(hour) * time.Hour)
		switch h, err := a.queryHour(ctx, n, d, from, now); {
		case isIncomplete(err):
			pending = errPending
		case err != nil:
			return a.attributeFailure(ctx, failureKey{day: d.day}, now, err)
		default:
			d.addHour(n, hour, h)
		}
	}
	if d.isComplete() && len(d.entered) == 0 {
		err := fmt.Errorf("cannot evaluate link usage for %s: %w", d.day, cmp.Or(d.damage, flow.ErrNoFlows))
		// The day is reset so that it is queried again if the whole store turns out to be empty.
		*d = *newDayStats(d.day)
		return a.attributeFailure(ctx, failureKey{day: d.day}, now, err)
	}
	if pending != nil {
		return cmp.Or(a.checkStore(ctx, now), pending)
	}
	return nil
}

// registerQueries sends the hourly queries for the next hour, which has not begun. This is cheap
// for any store, and makes the collector count the flows for these queries from now on.
func (a *hourlyQuerier) registerQueries(ctx context.Context, n *network, now time.Time) error {
	from, h := now.Truncate(time.Hour).Add(time.Hour), &hourResults{}
	for _, q := range append(a.hourQueries(n, newDayStats(0), from, h), boundQuery{SumQuery: fromLinksQuery(from, from.Add(time.Hour), n.queryPrefixes)}) {
		if _, err := a.runQuery(ctx, q.SumQuery, h); err != nil && !isIncomplete(err) {
			return err
		}
	}
	return nil
}

// boundQuery is a query together with the destination for its result rows.
type boundQuery struct {
	flow.SumQuery
	rows *[]flow.Row
}

// hourQueries returns the queries for the hour that starts at the given time, except the volume
// query. Their results go into h.
func (a *hourlyQuerier) hourQueries(n *network, d *dayStats, from time.Time, h *hourResults) []boundQuery {
	to := from.Add(time.Hour)
	out := []boundQuery{{groupedByTCPFlags(fromLinksQuery(from, to, n.queryPrefixes)), &h.sent}, {answersQuery(from, to, n.queryPrefixes), &h.answers}, {toLinksQuery(from, to, n.queryPrefixes), &h.arrived}}
	for f := range families {
		if n.hasFamily[f] {
			out = append(out, boundQuery{familyVolumeQuery(from, to, f), &h.family[f]})
		}
	}
	if official := a.unsampledCustomerPrefixes(n, d); len(official) > 0 {
		out = append(out, boundQuery{toOfficialPrefixesQuery(from, to, official), &h.received})
	}
	return out
}

// loadHistoryDay queries the traffic volumes of a whole day, and adds them to the traffic history.
func (a *hourlyQuerier) loadHistoryDay(ctx context.Context, n *network, of ledger.Day) error {
	d := newDayStats(of)
	h := hourResults{}
	from := of.Time()
	to := (of + 1).Time()
	var err error
	if h.volume, err = a.runQuery(ctx, volumeQuery(from, to), &h); err != nil {
		return err
	}
	d.addHour(n, 0, &h)
	if official := a.unsampledCustomerPrefixes(n, d); len(official) > 0 {
		h = hourResults{}
		if h.received, err = a.runQuery(ctx, toOfficialPrefixesQuery(from, to, official), &h); err != nil {
			return err
		}
		d.addHour(n, 0, &h)
	}
	a.history.add(d)
	return nil
}

// queryHour runs the queries for one hour. If the store still lacks flows maxStoreDelay after the
// hour has ended, they are assumed not to have been recorded, and the result is marked as missing
// data.
func (a *hourlyQuerier) queryHour(ctx context.Context, n *network, d *dayStats, from, now time.Time) (*hourResults, error) {
	h, to := &hourResults{}, from.Add(time.Hour)
	late := now.After(to.Add(maxStoreDelay))
	for i, q := range append([]boundQuery{{volumeQuery(from, to), &h.volume}}, a.hourQueries(n, d, from, h)...) {
		rows, err := a.runQuery(ctx, q.SumQuery, h)
		if q.rows == &h.sent && (len(rows) >= maxRows || errors.Is(err, flow.ErrNoFlows)) {
			// Retry without TCP flags, because they multiply the rows and older counters lack them.
			rows, err = a.runQuery(ctx, fromLinksQuery(from, to, n.queryPrefixes), h)
		}
		*q.rows = rows
		h.missing = h.missing || err != nil
		switch {
		case err == nil:
		case errors.Is(err, flow.ErrDamaged):
			h.damage = err
			return h, nil
		case !late || !isIncomplete(err):
			return nil, err
		case i == 0 && len(rows) == 0:
			return h, nil
		}
	}
	return h, nil
}

// isIncomplete reports whether err means that the store works, but lacks flows of the queried
// period.
func isIncomplete(err error) bool {
	return errors.Is(err, flow.ErrNoFlows) || errors.Is(err, errPartialResult)
}

// errPending indicates that the store works and may still deliver the flows of a recent hour.
var errPending = errors.New("waiting for the flow store")

// dayError is a failure of one day that does not affect other days.
type dayError struct{ error }

// errMissingField indicates that the store does not record a field that the classification needs.
var errMissingField = errors.New("link usage cannot be determined")

// errPartialResult is returned together with the rows if the store does not yet have all flows of
// the queried period.
var errPartialResult = errors.New("the store does not have all flows of that period yet")

// runQuery runs one query, and records in h whether flows were missing or uncounted. It returns
// errMissingField if the store cannot filter or group by a required field.
func (a *hourlyQuerier) runQuery(ctx context.Context, q flow.SumQuery, h *hourResults) ([]flow.Row, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	answer, err := a.store.Sum(ctx, q)
	if err == nil && len(q.Where) == 0 && len(answer.Rows) == 0 {
		err = flow.ErrNoFlows
	}
	if err != nil {
		return nil, fmt.Errorf("cannot query the flows of %s: %w", q.From.Format("2006-01-02 15:04"), err)
	}
	for _, u := range answer.Unknown {
		if what := requiredFieldName(u); what != "" {
			return nil, fmt.Errorf("the flow store does not record %s: %w", what, errMissingField)
		}
	}
	if !slices.Contains(q.By, flow.DestinationNet) {
		// Skip this for toOfficialPrefixesQuery, which groups by DestinationNet, because its official
		// prefixes may contain links.
		h.uncounted = append(h.uncounted, answer.Uncounted...)
	}
	h.missing = h.missing || answer.Missing > maxGap
	if !answer.Until.IsZero() && answer.Until.Before(q.To) {
		return answer.Rows, errPartialResult
	}
	return answer.Rows, nil
}

// requiredFieldName returns a name for the field that the store reports as unknown in the argument
// u. It returns "" if the classification does not need that field.
func requiredFieldName(u flow.Unknown) string {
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

// attributeFailure determines whether err affects only the day that f identifies, or the whole
// store. If the whole store has failed, it returns the store's error. A day whose flows are missing
// or damaged is abandoned at once, without an error. Other failures return a dayError and count
// toward maxDayFailures.
func (a *hourlyQuerier) attributeFailure(ctx context.Context, f failureKey, now time.Time, err error) error {
	if errors.Is(err, errMissingField) {
		return err
	}
	if err := a.checkStore(ctx, now); err != nil {
		return err
	}
	a.failures[f]++
	if isIncomplete(err) || errors.Is(err, flow.ErrDamaged) {
		a.failures[f] = maxDayFailures
		return nil
	}
	return dayError{err}
}

// checkStore returns nil if the store has recent flows. It tries several periods, because a new
// collector has only the last minute, and nfcapd has only finished files.
func (a *hourlyQuerier) checkStore(ctx context.Context, now time.Time) error {
	if now.Equal(a.probedAt) {
		return nil
	}
	hour, minute := now.Add(-maxStoreDelay).Truncate(time.Hour), now.Truncate(time.Minute)
	var err error
	for _, q := range []flow.SumQuery{volumeQuery(hour.Add(-time.Hour), hour), volumeQuery(hour, now), volumeQuery(minute.Add(-time.Minute), minute)} {
		var rows []flow.Row
		if rows, err = a.runQuery(ctx, q, &hourResults{}); len(rows) > 0 {
			a.probedAt = now
			return nil
		}
		if !isIncomplete(err) && !errors.Is(err, flow.ErrDamaged) {
			break
		}
	}
	return err
}

// unsampledCustomerPrefixes returns the official prefixes of the customers whose links all end at
// one interface for which the store has no flows.
func (a *hourlyQuerier) unsampledCustomerPrefixes(n *network, d *dayStats) []netip.Prefix {
	var out []netip.Prefix
	j := dayClassifier{dayStats: d, history: a.history}
	for _, l := range n.links {
		if len(l.customer.interfaces) == 1 && !j.isInterfaceSampled(l) {
			out = append(out, l.customer.official...)
		}
	}
	return space.Fewest(out)
}
