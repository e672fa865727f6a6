package linkusage

import (
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

const (
	// historyDays is the number of days in the traffic history. queriedHistoryDays is the number of
	// preceding days that are loaded from the store if the history lacks them, as on a new leader.
	usualDays, askedDays = 28, 14
	// minHistoryDays is the number of days that must be known to compute a baseline.
	fewestDays = 3
)

// trafficHistory holds the traffic volumes of earlier days, in bytes: those that entered through
// each interface, and those that each customer received.
type usual struct {
	// days holds the day that occupies each slot. A day's slot is the day modulo historyDays.
	days     [usualDays]ledger.Day
	entered  map[place]*[usualDays]uint64
	received map[inventory.CustomerID]*[usualDays]uint64
}

func newUsual() *usual {
	return &usual{entered: make(map[place]*[usualDays]uint64), received: make(map[inventory.CustomerID]*[usualDays]uint64)}
}

// hasDay reports whether day d is in the history.
func (u *usual) knows(d ledger.Day) bool { return u.days[d%usualDays] == d }

// enteredOn returns the bytes that entered through an interface on day d, or 0 if that is unknown.
func (u *usual) on(d ledger.Day, at place) uint64 {
	if of := u.entered[at]; of != nil && u.knows(d) {
		return of[d%usualDays]
	}
	return 0
}

// add stores the volumes of a day, replacing the day that occupied its slot.
func (u *usual) add(d *day) {
	slot := d.day % usualDays
	u.days[slot] = d.day
	remember(u.entered, slot, d.entered)
	remember(u.received, slot, d.received)
}

// storeDay replaces one slot of each series with the value in today. It deletes series that no
// longer have any traffic.
func remember[K comparable](of map[K]*[usualDays]uint64, slot ledger.Day, today map[K]uint64) {
	for k, v := range of {
		if v[slot] = 0; *v == [usualDays]uint64{} {
			delete(of, k)
		}
	}
	for k, bytes := range today {
		if of[k] == nil {
			of[k] = new([usualDays]uint64)
		}
		of[k][slot] = bytes
	}
}

// baseline returns the volume that the series of reached on a quarter of the known days before d.
// Weekends do not lower this value, and holidays lower it only after three weeks, so that an idle
// customer is not mistaken for one that has stopped using its link addresses. It returns false if
// too few days are known.
func (u *usual) before(d ledger.Day, of *[usualDays]uint64) (uint64, bool) {
	var known []uint64
	for slot, at := range u.days {
		if at == 0 || at >= d || at < d-usualDays {
			continue
		}
		bytes := uint64(0)
		if of != nil {
			bytes = of[slot]
		}
		known = append(known, bytes)
	}
	if len(known) < fewestDays {
		return 0, false
	}
	slices.Sort(known)
	return known[len(known)-1-len(known)/4], true
}
