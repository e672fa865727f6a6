package bgp

import (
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
	named := make(map[flowspec.Key]*refusal, len(a.keptOff))
	for _, k := range a.keptOff {
		named[k.Key] = refuse(k.Code, "%s", k.Why)
		if k.Code == wanted.RefusedQuarantined {
			named[k.Key] = quarantined(k.Why)
		}
	}
	n.suspicion.forget(func(k flowspec.Key) bool { return named[k] != nil || len(a.plan.of(k)) == 0 })
	n.suspicion.withhold(named)
	n.withheld = withheld{why: named}
	for k := range named {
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
	cleared := make(map[flowspec.Key]bool)
	for _, j := range d.removed {
		k := j.route.Key
		if w.why[k] != nil && isFor(&a.router, j) {
			w.planned--
		}
		if (w.why[k] != nil || n.suspicion.trial[k]) && len(a.plan.of(k)) == 0 {
			cleared[k] = true
		}
	}
	for _, k := range a.keptOff {
		delete(cleared, k.Key)
	}
	for k := range cleared {
		delete(w.why, k)
	}
	if len(cleared) > 0 {
		n.suspicion.forget(func(k flowspec.Key) bool { return cleared[k] })
	}
}
