package bgp

import (
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
)

func urgencyQueueOf(js ...*guard.CheckedRoute) (r plan.UrgencyQueue) {
	for _, j := range js {
		r.Insert(j)
	}
	return r
}
