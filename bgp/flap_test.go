package bgp_test

import (
	"fmt"
	"testing"

	"github.com/tidegate/tidegate/bgp/bgptest"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Many routers that lose their sessions at once all have their rules again soon, and the one that does not notices nothing.
func TestManyFlap(t *testing.T) {
	calm := router(t)
	var flapping []*bgptest.Router
	w := base(1, neighbour("calm", calm))
	w.Routes = hosts(50)
	for i := range 12 {
		r := router(t)
		flapping = append(flapping, r)
		w.Routers = append(w.Routers, neighbour(fmt.Sprint("r", i), r))
	}
	b := join(t)
	b.set(w)
	all := has(keysOf(w.Routes...)...)
	wait(t, calm, "all rules", all)
	for id := range bgptest.SessionID(2) {
		for _, r := range flapping {
			wait(t, r, "all rules", all)
			if err := r.Cut(id + 1); err != nil {
				t.Fatal(err)
			}
		}
		w.Revision++
		w.Routes = append(w.Routes, discard(t, fmt.Sprintf("203.0.113.%d/32", id)))
		all = has(keysOf(w.Routes...)...)
		b.set(w)
		wait(t, calm, "one more rule", all)
	}
	for _, r := range flapping {
		wait(t, r, "all rules in the end", all)
	}
	if n := len(calm.Sessions()); n != 1 {
		t.Errorf("%d sessions with the router that does not flap", n)
	}
	for _, s := range b.Status().Sessions {
		if s.Resets > 0 || s.State != wanted.SessionEstablished {
			t.Errorf("router %s: %s, reset %d times", s.Router.Name, s.State, s.Resets)
		}
	}
}
