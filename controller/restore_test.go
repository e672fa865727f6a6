package controller

import (
	"bytes"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// backup returns a backup of the leader's State.
func (cl *cluster) backup() *Backup {
	cl.t.Helper()
	var file bytes.Buffer
	if _, err := cl.leader().c.Backup(&file); err != nil {
		cl.t.Fatal(err)
	}
	b, err := ReadBackup(&file)
	if err != nil {
		cl.t.Fatal(err)
	}
	return b
}

// restore replaces the data of the stopped node n with the backup.
func (n *node) restore(b *Backup) {
	n.t.Helper()
	old, err := readOldData(Stores{Log: n.store, Stable: n.store, Snapshots: n.snaps})
	if err != nil {
		n.t.Fatal(err)
	}
	n.wipe()
	if _, err := n.offlineController().Restore(b, RestoreOptions{Old: old}); err != nil {
		n.t.Fatal(err)
	}
}

// checkEqualStates checks that all nodes serve the same State.
func (cl *cluster) checkEqualStates() {
	cl.t.Helper()
	time.Sleep(10 * time.Second)
	cl.exchangeCheckpoints()
	cl.waitForSync()
	for _, n := range cl.nodes {
		if st := n.c.Status(); !st.Serving || st.Differs || n.c.State().Digest() != cl.leader().c.State().Digest() {
			cl.t.Errorf("%s has status %+v, want it serving the leader's state", n.id, st)
		}
	}
}

// TestRestoreOfGrownClusterHasOneLeader checks that nodes whose config files list only themselves
// form one cluster after a restore.
func TestRestoreOfGrownClusterHasOneLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newGrownCluster(t, 1)
		b := cl.backup()
		cl.stop()
		for _, n := range cl.nodes {
			n.restore(b)
		}
		defer cl.start().stop()
		cl.leader().write(start("203.0.113.100/32", ""))
		cl.waitForRules(2)
		cl.checkEqualStates()
	})
}

// TestRestoreKeepsWhatOnlyOneNodeShows checks that revocations and protected addresses stay in force
// on all nodes if only the last node to start has the old data, and that no node announces a rule on
// such an address meanwhile.
func TestRestoreKeepsWhatOnlyOneNodeShows(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", ""))
		l.write(start("203.0.113.20/32", ""))
		for i, name := range []string{"revoked", "valid"} {
			token := record.Token{Name: name, Role: "viewer", Hash: [32]byte{byte(i + 1)}}
			l.write(adminCommand("", &decide.CreateTokenRequest{Token: token, Lifetime: time.Hour}))
		}
		b := cl.backup()
		time.Sleep(time.Second)
		l.write(adminCommand("", &decide.RevokeTokenRequest{Name: "revoked"}))
		l.write(adminCommand("", &decide.RevokeSignInsRequest{Name: "dave"}))
		l.write(adminCommand("", &decide.RevokeCertificatesRequest{Identity: "operator/dave", Serials: []string{"1f"}}))
		documents := baseDocuments()
		documents[0].(*inventory.Customer).Links = []inventory.Link{{Prefix: pfx("203.0.113.8/30"), PE: "pe1", State: inventory.LinkUnstated}}
		block := &inventory.ProtectedBlock{Name: "dns", Kind: inventory.BlockResolver, Prefixes: []netip.Prefix{pfx("2001:db8::53/128")}}
		l.write(adminCommand("", &decide.ApplyRequest{Documents: append(documents, block), AllowRemovals: 1}))
		cl.waitForSync()
		cl.stop()

		n1, n2, n3 := cl.nodes[0], cl.nodes[1], cl.nodes[2]
		n1.wipe()
		n2.wipe()
		// Repeating the command must neither lose the old data nor make other data look newer.
		for _, n := range []*node{n1, n1, n1, n2, n3, n3} {
			n.restore(b)
		}
		defer cl.stop()
		cl.startNode(n1)
		cl.startNode(n2)
		time.Sleep(time.Minute)
		_, sets := n1.speaker.get()
		if st := n1.c.Status(); cl.hasLeader() || sets > 0 || !strings.Contains(st.Waiting, "n3") || n1.c.ConfirmedState().Index() != 0 {
			t.Fatalf("without n3: a leader exists: %t, %d sets were announced, status = %+v; want n1 to wait for n3", cl.hasLeader(), sets, st)
		}
		var announced []recordedSet
		n1.speaker.mu.Lock()
		n1.speaker.history = &announced
		n1.speaker.mu.Unlock()
		cl.startNode(n3)
		cl.waitForRules(1)
		cl.checkEqualStates()
		if first := announced[0].set; len(first.Routes) != 1 {
			t.Errorf("n1 first announced %d rules, want only the one outside the new link", len(first.Routes))
		}
		s := n1.c.ConfirmedState()
		revoked, _ := s.Token("revoked")
		valid, _ := s.Token("valid")
		if !s.CertificateRevoked("operator/dave", "1f") || s.SignInsRevoked("operator/dave") == 0 || revoked.Good(s.At()) || !valid.Good(s.At()) {
			t.Errorf("tokens = %+v and %+v; want the first revoked, and the certificate and sign-ins of dave too", revoked, valid)
		}
		for _, p := range []string{"203.0.113.4/30", "203.0.113.8/30", "2001:db8::53/128"} {
			if len(s.ProtectedOverlapping(pfx(p))) == 0 {
				t.Errorf("%s is not protected, want it protected", p)
			}
		}
		// From now on, a majority is enough.
		cl.kill(cl.leader())
		cl.leader().write(start("203.0.113.100/32", ""))
	})
}

// TestRestoreNeverReusesIDs restores one backup repeatedly, and checks that each new mitigation has a
// higher ID than all before. With the old data, the log index must grow too, or a running speaker
// would refuse the routes.
func TestRestoreNeverReusesIDs(t *testing.T) {
	for name, losesData := range map[string]bool{"with the old data": false, "without it": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 1, nil).start()
				defer cl.stop()
				n := cl.leader()
				n.write(apply("a"))
				b := cl.backup()
				var lastID record.MitigationID
				var lastIndex record.Index
				for round := range 3 {
					out := cl.leader().write(start("203.0.113.9/32", ""))
					id := out.Decision.Mitigations[0].ID
					if id <= lastID || !losesData && out.Index <= lastIndex {
						t.Errorf("after %d restores: ID %d at index %d, want them above %d and %d", round, id, out.Index, lastID, lastIndex)
					}
					lastID, lastIndex = id, out.Index
					cl.kill(n)
					if losesData {
						n.wipe()
					}
					n.restore(b)
					cl.startNode(n)
				}
			})
		})
	}
}

// TestRestoredMembers checks which members a restore on n1 chooses, and when it asks the operator.
func TestRestoredMembers(t *testing.T) {
	// parse reads members such as "n1 n2@new", whose address is "old" by default.
	parse := func(text string) (members []Member) {
		for word := range strings.FieldsSeq(text) {
			id, address, moved := strings.Cut(word, "@")
			if !moved {
				address = "old"
			}
			members = append(members, Member{ID: id, RaftAddress: id + "-" + address})
		}
		return members
	}
	change := func(s *policy.State, members string) *policy.State {
		next, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: time.Unix(1, 0)}, memberChanges(s, parse(members)))
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	empty, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{&policy.PutLevel{Level: policy.LevelMax}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, backup, config, since string
		source                      MemberSource
		joined                      bool
		want                        string // empty for ErrMembersUnclear
	}{
		{name: "the file lists only the node", backup: "n1 n2 n3", config: "n1", want: "n1 n2 n3"},
		{name: "the file lists a member removed long ago", backup: "n1 n2 n3", config: "n1 n2 gone", want: "n1 n2 n3"},
		{name: "fewer on request", backup: "n1 n2 n3", config: "n2 n1", source: MembersFromConfig, want: "n1 n2"},
		{name: "new machines", backup: "n1 n2 n3", config: "n1@new n2@new", want: "n1@new n2@new"},
		{name: "a single node moves", backup: "n1", config: "n1@new", want: "n1@new"},
		{name: "a moved node lists only itself", backup: "n1 n2 n3", config: "n1@new"},
		{name: "the node is not in the backup", backup: "n2", config: "n1"},
		{name: "not in the backup, even on request", backup: "n2", config: "n1 n2", source: MembersFromBackup},
		{name: "another node has moved", backup: "n1 n2", config: "n1 n2@new"},
		{name: "the backup on request", backup: "n1 n2", config: "n1 n2@new", source: MembersFromBackup, want: "n1 n2"},
		{name: "a member was removed since", backup: "n1 n2 n3", config: "n1", since: "n1 n2"},
		{name: "members joined since", backup: "n1", config: "n1", since: "n1 n2 n3"},
		{name: "the later members on request", backup: "n1", config: "n1 n2 n3", since: "n1 n2 n3", source: MembersFromConfig, want: "n1 n2 n3"},
		{name: "a joined node lists only itself", backup: "n1 n2 n3", config: "n1", source: MembersFromConfig, joined: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			backup := change(change(empty, "gone"), tt.backup)
			opts := RestoreOptions{Members: tt.source, Joined: tt.joined}
			if tt.since != "" {
				opts.Old.State = change(backup, tt.since)
			}
			c := &Controller{cfg: Config{NodeID: "n1", Members: parse(tt.config)}}
			c.self, _ = c.cfg.selfMember()
			got, err := c.restoredMembers(backup, opts)
			if DescribeMembers(got) != DescribeMembers(parse(tt.want)) || errors.Is(err, ErrMembersUnclear) != (tt.want == "") {
				t.Errorf("restoredMembers() = %v, %v; want %q", got, err, tt.want)
			}
		})
	}
}
