package linkusage

import (
	"slices"

	"github.com/tidegate/tidegate/policy/inventory"
	ledger "github.com/tidegate/tidegate/policy/links"
)

const (
	// usualDays is how many days are remembered, and askedDays for how many of them stores are asked by a node that begins to lead.
	usualDays, askedDays = 28, 14
	// fewestDays must be known before anything is usual.
	fewestDays = 3
)

// usual is how much customers sent and received on earlier days.
type usual struct {
	days     [usualDays]ledger.Day // in the place of each day: day modulo usualDays
	entered  map[place]*[usualDays]uint64
	received map[inventory.CustomerID]*[usualDays]uint64
}

func newUsual() *usual {
	return &usual{entered: make(map[place]*[usualDays]uint64), received: make(map[inventory.CustomerID]*[usualDays]uint64)}
}

// knows reports whether a day was added.
func (u *usual) knows(d ledger.Day) bool { return u.days[d%usualDays] == d }

// on returns what entered by an interface on a day; 0 as well if that is not known.
func (u *usual) on(d ledger.Day, at place) uint64 {
	if of := u.entered[at]; of != nil && u.knows(d) {
		return of[d%usualDays]
	}
	return 0
}

// add remembers a day.
func (u *usual) add(d *day) {
	slot := d.day % usualDays
	u.days[slot] = d.day
	remember(u.entered, slot, d.entered)
	remember(u.received, slot, d.received)
}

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

// before returns what was usual before a day: what was reached on a quarter of the days. Weekends do not lower it, and holidays only after
// three weeks, when a customer without traffic must not pass for one that has stopped to use its links. False: too few days are known.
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
