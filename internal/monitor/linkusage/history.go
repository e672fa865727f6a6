package linkusage

import (
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

const (
	// historyDays is the number of days in the traffic history. queriedHistoryDays is the number of
	// preceding days that are loaded from the store if the history lacks them, as on a new leader.
	historyDays, queriedHistoryDays = 28, 14
	// minHistoryDays is the number of days that must be known to compute a baseline.
	minHistoryDays = 3
)

// trafficHistory holds the traffic volumes of earlier days, in bytes: those that entered through
// each interface, and those that each customer received.
type trafficHistory struct {
	// days holds the day that occupies each slot. A day's slot is the day modulo historyDays.
	days     [historyDays]ledger.Day
	entered  map[routerInterface]*[historyDays]uint64
	received map[inventory.CustomerID]*[historyDays]uint64
}

func newTrafficHistory() *trafficHistory {
	return &trafficHistory{entered: make(map[routerInterface]*[historyDays]uint64), received: make(map[inventory.CustomerID]*[historyDays]uint64)}
}

// hasDay reports whether day d is in the history.
func (u *trafficHistory) hasDay(d ledger.Day) bool { return u.days[d%historyDays] == d }

// enteredOn returns the bytes that entered through an interface on day d, or 0 if that is unknown.
func (u *trafficHistory) enteredOn(d ledger.Day, at routerInterface) uint64 {
	if of := u.entered[at]; of != nil && u.hasDay(d) {
		return of[d%historyDays]
	}
	return 0
}

// add stores the volumes of a day, replacing the day that occupied its slot.
func (u *trafficHistory) add(d *dayStats) {
	slot := d.day % historyDays
	u.days[slot] = d.day
	storeDay(u.entered, slot, d.entered)
	storeDay(u.received, slot, d.received)
}

// storeDay replaces one slot of each series with its value in the map today. It deletes series that
// no longer have any traffic.
func storeDay[K comparable](of map[K]*[historyDays]uint64, slot ledger.Day, today map[K]uint64) {
	for k, v := range of {
		v[slot] = 0
		if *v == [historyDays]uint64{} {
			delete(of, k)
		}
	}
	for k, bytes := range today {
		if of[k] == nil {
			of[k] = new([historyDays]uint64)
		}
		of[k][slot] = bytes
	}
}

// baseline returns the volume that the given series reached or exceeded on a quarter of the known
// days before d. Weekends do not lower this value, and holidays lower it only after three weeks, so
// that an idle customer is not mistaken for one that has stopped using its link addresses. It
// returns false if too few days are known.
func (u *trafficHistory) baseline(d ledger.Day, of *[historyDays]uint64) (uint64, bool) {
	var known []uint64
	for slot, at := range u.days {
		if at == 0 || at >= d || at < d-historyDays {
			continue
		}
		bytes := uint64(0)
		if of != nil {
			bytes = of[slot]
		}
		known = append(known, bytes)
	}
	if len(known) < minHistoryDays {
		return 0, false
	}
	slices.Sort(known)
	return known[len(known)-1-len(known)/4], true
}
