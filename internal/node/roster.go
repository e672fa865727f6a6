package node

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/internal/atomicfile"
)

// roster is who belongs to the cluster, as this node's speaker knows it. The node's file has the members with which the cluster
// began, and that of one that joined has the node alone. Who they are now the node keeps in its data directory, where a speaker in
// a process of its own finds it, also while the node does not run.
type roster struct {
	cfg Config
	now atomic.Pointer[[]Member] // nil: as the node's file has them
}

// rosterEvery is how often what is kept is compared with the cluster, and read again.
const rosterEvery = 2 * time.Second

func (c Config) rosterFile() string { return filepath.Join(c.DataDir, "members.json") }

func newRoster(cfg Config) *roster {
	r := &roster{cfg: cfg}
	r.read()
	return r
}

// read takes up what is kept; what cannot be read changes nothing.
func (r *roster) read() {
	var list []Member
	if data, err := os.ReadFile(r.cfg.rosterFile()); err == nil && json.Unmarshal(data, &list) == nil && len(list) > 0 {
		r.now.Store(&list)
	}
}

// run reads until ctx ends.
func (r *roster) run(ctx context.Context) error {
	return every(ctx, rosterEvery, r.read)
}

func (r *roster) members() []Member {
	if list := r.now.Load(); list != nil {
		return *list
	}
	return r.cfg.Cluster.Members
}

// turn is how long this node lets those before it, by name, find out which rule a router does not accept.
func (r *roster) turn() time.Duration {
	const each = 10 * time.Second
	before := time.Duration(0)
	for _, m := range r.members() {
		if m.ID < r.cfg.Node {
			before++
		}
	}
	return before * each
}

// others are those that go on announcing when this node does not.
func (r *roster) others() []remote.Other {
	var out []remote.Other
	for _, m := range r.members() {
		if m.ID != r.cfg.Node {
			out = append(out, remote.Other{Node: m.ID, API: m.API})
		}
	}
	return out
}

// keep writes down who they are.
func (r *roster) keep(list []Member) error {
	data, err := json.Marshal(list)
	if err == nil {
		err = atomicfile.Write(r.cfg.rosterFile(), data)
	}
	return err
}

// keepRoster keeps who belongs to the cluster until ctx ends.
func (w *wiring) keepRoster(ctx context.Context) error {
	r := newRoster(w.n.cfg)
	return every(ctx, rosterEvery, func() {
		if w.controller.State().MemberCount() == 0 {
			return // the cluster does not say
		}
		var list []Member
		for _, m := range w.controller.Members() {
			list = append(list, Member{ID: m.ID, Raft: m.RaftAddress, API: m.APIAddress})
		}
		if kept := r.now.Load(); kept != nil && slices.Equal(*kept, list) {
			return
		}
		if err := r.keep(list); err != nil {
			w.n.log.Error("cannot save the list of members for the speaker", "err", err)
			return
		}
		r.now.Store(&list)
	})
}

// every calls f at once and then again and again until ctx ends.
func every(ctx context.Context, d time.Duration, f func()) error {
	t := time.NewTicker(d)
	defer t.Stop()
	for {
		f()
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}
