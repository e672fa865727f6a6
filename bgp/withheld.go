package bgp

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// withheld are the rules that one router must not hear: those that this node suspects, and those that the Set names.
type withheld struct {
	why     map[flowspec.Key]*refusal
	planned int // how many of them the plan has for the router
}

// withhold makes withheld anew. It first forgets suspicions of what the plan does not want any more, or of what is known to be true by now.
// It runs under mu.
func (n *neighbour) withhold() {
	a := n.assigned
	why := make(map[flowspec.Key]*refusal, len(a.keptOff))
	for _, k := range a.keptOff {
		why[k.Key] = refuse(k.Code, "%s", k.Why)
		if k.Code == wanted.RefusedQuarantined {
			why[k.Key] = quarantined(k.Why)
		}
	}
	suspects := n.suspicion.keys()
	if slices.ContainsFunc(suspects, func(k flowspec.Key) bool { return why[k] != nil }) {
		n.suspicion.failures = 0 // the rule that another node has found may explain them
	}
	n.suspicion.forget(slices.DeleteFunc(suspects, func(k flowspec.Key) bool { return why[k] == nil && len(a.plan.of(k)) > 0 }))
	n.suspicion.withhold(why)
	n.withheld = withheld{why: why}
	for k := range why {
		if n.planned(k) != nil {
			n.withheld.planned++
		}
	}
}

// adjustWithheld is withhold for a plan that differs from the last one by d. It runs under mu.
func (n *neighbour) adjustWithheld(d planStep) {
	w, a := &n.withheld, n.assigned
	if len(w.why) == 0 && !n.suspicion.any() {
		return
	}
	for _, j := range d.added {
		if w.why[j.route.Key] != nil && isFor(&a.router, j) {
			w.planned++
		}
	}
	for _, j := range d.removed {
		if w.why[j.route.Key] != nil && isFor(&a.router, j) {
			w.planned--
		}
	}
	var unwanted []flowspec.Key
	for _, j := range d.removed {
		k := j.route.Key
		if len(a.plan.of(k)) == 0 && !slices.ContainsFunc(a.keptOff, func(o wanted.Withheld) bool { return o.Key == k }) {
			delete(w.why, k)
			unwanted = append(unwanted, k)
		}
	}
	n.suspicion.forget(unwanted)
}
