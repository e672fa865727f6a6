package node

import (
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/monitor/linkusage"
)

// newLinkWatcher returns the watcher that determines which customer link addresses send traffic. It
// is active only while this node is the leader.
func (w *wiring) newLinkWatcher(store flow.Store) (*linkusage.Watcher, error) {
	return linkusage.New(linkusage.Deps{
		Node: w.n.cfg.Node, Cluster: w.controller, Store: store, Logger: w.n.log.With("part", "links"), Registerer: w.registry,
	})
}
