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
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// roster is the list of cluster members as known to this node's speaker. The config file lists just
// the initial members, or just the node itself if it joined later. The node therefore saves the
// current members in its data directory, where a separate speaker process can read them even while
// the node is down.
type roster struct {
	cfg     Config
	current atomic.Pointer[[]Member] // nil until a saved list is known
}

// rosterInterval is the interval at which the roster file is updated from the cluster state, and at
// which the speaker reloads it.
const rosterInterval = 2 * time.Second

func (c Config) rosterFile() string { return filepath.Join(c.DataDir, "members.json") }

func newRoster(cfg Config) *roster {
	r := &roster{cfg: cfg}
	r.load()
	return r
}

// load reads the roster file. It keeps the current list if the file is missing, invalid or empty.
func (r *roster) load() {
	var list []Member
	if data, err := os.ReadFile(r.cfg.rosterFile()); err == nil && json.Unmarshal(data, &list) == nil && len(list) > 0 {
		r.current.Store(&list)
	}
}

// run reloads the roster file periodically until ctx is done.
func (r *roster) run(ctx context.Context) error {
	return runPeriodically(ctx, rosterInterval, r.load)
}

func (r *roster) members() []Member {
	if list := r.current.Load(); list != nil {
		return *list
	}
	return r.cfg.Cluster.Members
}

// rejectedRuleTestDelay returns how long this node waits before it tests which rule a router
// rejects. It waits 10 seconds for each member with a lower ID, so that one node identifies the
// rule for the whole cluster.
func (r *roster) rejectedRuleTestDelay() time.Duration {
	const each = 10 * time.Second
	before := time.Duration(0)
	for _, m := range r.members() {
		if m.ID < r.cfg.Node {
			before++
		}
	}
	return before * each
}

// otherMembers returns the members other than this node, which keep announcing routes when this
// node does not.
func (r *roster) otherMembers() []remote.Other {
	var out []remote.Other
	for _, m := range r.members() {
		if m.ID != r.cfg.Node {
			out = append(out, remote.Other{Node: m.ID, API: m.API})
		}
	}
	return out
}

// save writes the list of members to the roster file.
func (r *roster) save(list []Member) error {
	data, err := json.Marshal(list)
	if err == nil {
		err = atomicfile.Write(r.cfg.rosterFile(), data)
	}
	return err
}

// syncRosterFile keeps the roster file in line with the cluster's members until ctx is done.
func (w *wiring) syncRosterFile(ctx context.Context) error {
	r := newRoster(w.n.cfg)
	return runPeriodically(ctx, rosterInterval, func() {
		if w.controller.State().MemberCount() == 0 {
			return // The state has no member list.
		}
		var list []Member
		for _, m := range w.controller.Members() {
			list = append(list, Member{ID: m.ID, Raft: m.RaftAddress, API: m.APIAddress})
		}
		if kept := r.current.Load(); kept != nil && slices.Equal(*kept, list) {
			return
		}
		if err := r.save(list); err != nil {
			w.n.log.Error("cannot save the list of members for the speaker", "err", err)
			return
		}
		r.current.Store(&list)
	})
}

// runPeriodically calls f immediately and then at intervals of d, until ctx is done.
func runPeriodically(ctx context.Context, d time.Duration, f func()) error {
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
