package controller

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// storeLogAtLevel gives every node of cl, which must not be running, the log of a cluster at the
// given level that has baseDocuments.
func (cl *cluster) storeLogAtLevel(level policy.Level) {
	cl.t.Helper()
	var members raft.Configuration
	for _, m := range cl.nodes[0].cfg.Members {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.RaftAddress)})
	}
	changes := []policy.Change{&policy.PutLevel{Level: level}}
	for _, d := range baseDocuments() {
		changes = append(changes, &policy.PutDocument{Document: d})
	}
	data := testFSM(cl.t).mustPack(cl.t, 0, time.Now(), changes...)
	for _, n := range cl.nodes {
		err := n.store.StoreLogs([]*raft.Log{
			{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)},
			{Index: 2, Term: 1, Type: raft.LogCommand, Data: data},
		})
		if err == nil {
			err = n.store.SetUint64([]byte("CurrentTerm"), 1)
		}
		if err != nil {
			cl.t.Fatal(err)
		}
	}
}

// TestLeaderRaisesOlderClusterToLevelMin checks that the first decision in an older cluster finds
// it at LevelMin, that all nodes agree on the result, and that no cluster is raised any further.
func TestLeaderRaisesOlderClusterToLevelMin(t *testing.T) {
	for name, level := range map[string]policy.Level{"first": policy.LevelFirst, "line": policy.LevelLine, "minimum": policy.LevelMin} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil)
				cl.storeLogAtLevel(level)
				var logged bytes.Buffer
				log := slog.New(slog.NewTextHandler(&logged, nil))
				for _, n := range cl.nodes {
					n.log = log
				}
				func() {
					defer cl.start().stop()
					l := cl.leader()
					if v := l.write(start("203.0.113.9/32", "s1")).Decision.Verdict; v.Kind != record.Mitigated {
						t.Errorf("verdict = %+v, want Mitigated", v)
					}
					cl.waitForSync()
					for _, n := range cl.nodes {
						if s := n.c.State(); s.Level() != policy.LevelMin || s.Digest() != l.c.State().Digest() {
							t.Errorf("%s: level %d with digest %x, want level %d with the leader's digest", n.id, s.Level(), s.Digest(), policy.LevelMin)
						}
					}
				}()
				if got, want := strings.Contains(logged.String(), "raised the cluster level"), level < policy.LevelMin; got != want {
					t.Errorf("the raise was logged = %t, want %t", got, want)
				}
			})
		})
	}
}
