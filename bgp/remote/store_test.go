package remote

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// TestRestoreAdjustsDeadlinesAndDetectsDamage checks the deadlines of a restored set. Within the
// same boot they are unchanged. After a reboot, each keeps its remaining time minus the elapsed
// wall-clock time, and is never extended. A corrupted or truncated file must not yield different
// rules.
func TestRestoreAdjustsDeadlinesAndDetectsDamage(t *testing.T) {
	const second = wanted.Instant(time.Second)
	set := wanted.Set{Revision: 7, LeaseUntil: 1000 * second, Routes: []*wanted.Route{hostRoute(1, 1), hostRoute(2, 1)}}
	set.Routes[0].NotAfter, set.Routes[1].NotAfter = 400*second, 90*second
	store := func(boot string, elapsed wanted.Instant, wall int64) *Store {
		return NewStore(nil, StoreDeps{
			Log: slog.New(slog.DiscardHandler), BootID: boot,
			Elapsed: func() wanted.Instant { return elapsed }, Now: func() time.Time { return time.Unix(wall, 0) },
		})
	}
	// The file is written in boot "a" at 100 s of elapsed time and 5000 s on the wall clock. The
	// lease then has 900 s left, the first route has 300 s, and the second has expired. After a
	// reboot, the remaining times count from the new elapsed time.
	data, err := store("a", 100*second, 5000).encodeFile(newHashedSet(&set))
	if err != nil {
		t.Fatal(err)
	}
	rows := []struct {
		name    string
		boot    string
		elapsed wanted.Instant
		wall    int64
		want    []wanted.Instant // lease, then each route
	}{
		{"the same boot, later", "a", 300 * second, 5200, []wanted.Instant{1000 * second, 400 * second, 90 * second}},
		{"the same boot, a wall clock that was set", "a", 300 * second, 1, []wanted.Instant{1000 * second, 400 * second, 90 * second}},
		{"another boot, a minute later", "b", 10 * second, 5060, []wanted.Instant{850 * second, 250 * second, 10 * second}},
		{"another boot, a wall clock that went back", "b", 10 * second, 1, []wanted.Instant{910 * second, 310 * second, 10 * second}},
		{"another boot, a week later", "b", 10 * second, 5000 + 7*86400, []wanted.Instant{10 * second, 10 * second, 10 * second}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			f := store(r.boot, r.elapsed, r.wall)
			h, _, err := f.decodeFile(data)
			if err != nil {
				t.Fatal(err)
			}
			got := h.set
			times := []wanted.Instant{got.LeaseUntil, got.Routes[0].NotAfter, got.Routes[1].NotAfter}
			if diff := cmp.Diff(r.want, times); diff != "" {
				t.Errorf("LeaseUntil and NotAfter of each route (-want +got):\n%s", diff)
			}
		})
	}
	// Flip one bit in each octet in turn.
	for i := range data {
		bad := slices.Clone(data)
		bad[i] ^= 0x10
		f := store("a", 300*second, 5200)
		if h, _, err := f.decodeFile(bad); err == nil {
			// Decoding may succeed, because the digest does not cover metadata such as the time of
			// writing.
			if !sameRules(h.set, set) {
				t.Errorf("decodeFile with octet %d corrupted = %+v, want an error or the original rules", i, h.set)
			}
		}
	}
	// A truncated file is rejected.
	for _, n := range []int{0, 1, len(data) / 2, len(data) - 40} {
		if _, _, err := store("a", 300*second, 5200).decodeFile(data[:n]); err == nil {
			t.Errorf("decodeFile(first %d of %d octets) succeeded, want an error", n, len(data))
		}
	}
}

// sameRules reports whether the sets have the same keys, rules and MEDs. It ignores their
// deadlines.
func sameRules(a, b wanted.Set) bool {
	return slices.EqualFunc(a.Routes, b.Routes, func(x, y *wanted.Route) bool { return x.Key == y.Key && x.Rule.Equal(y.Rule) && x.MED == y.MED })
}

// TestEncodeFileCacheIsUpdatedWithSet checks that the file has the newest routes and protected
// prefixes, although encodeFile reuses the encoded parts of earlier sets.
func TestEncodeFileCacheIsUpdatedWithSet(t *testing.T) {
	f := NewStore(nil, StoreDeps{Elapsed: func() wanted.Instant { return 5 }, Now: time.Now})
	routes := []*wanted.Route{hostRoute(1, 1), hostRoute(2, 1), hostRoute(3, 1), hostRoute(4, 1)}
	for i, protected := range []string{"192.0.2.0/24", "192.0.2.0/24", "198.51.100.0/24"} {
		set := wanted.Set{Revision: uint64(1 + i), Routes: routes[i : i+2], Protected: []netip.Prefix{netip.MustParsePrefix(protected)}}
		data, err := f.encodeFile(newHashedSet(&set))
		if err != nil {
			t.Fatal(err)
		}
		got, _, err := f.decodeFile(data)
		if err != nil {
			t.Fatalf("decodeFile for revision %d: %v", set.Revision, err)
		}
		if diff := cmp.Diff(set, got.set, cmpOptions()...); diff != "" {
			t.Errorf("revision %d: decoded set (-want +got):\n%s", set.Revision, diff)
		}
	}
}

func storeAt(path string, next Announcer) *Store {
	return NewStore(next, StoreDeps{Path: path, Log: slog.New(slog.DiscardHandler), BootID: "a", Elapsed: func() wanted.Instant { return 1 }, Now: time.Now})
}

// FuzzRestore checks that decoding a saved-routes file with any content does not panic, and never
// restores a nil route.
func FuzzRestore(f *testing.F) {
	h := newHashedSet(&wanted.Set{Revision: 7, LeaseUntil: 1000, Routes: []*wanted.Route{hostRoute(1, 1)}})
	_, change := h.diffTo(&wanted.Set{Revision: 8, Routes: []*wanted.Route{hostRoute(2, 1)}})
	data, err := storeAt("", nil).encodeFile(h)
	appended, other := proto.Marshal(&speakerv1.Kept{Changes: []*speakerv1.ChangeRequest{change}})
	if err := errors.Join(err, other); err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Add(slices.Concat(data, appended))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, data []byte) {
		if h, _, err := storeAt("", nil).decodeFile(data); err == nil && slices.Contains(h.set.Routes, nil) {
			t.Fatalf("decodeFile(%x) restored a nil route, want an error or only non-nil routes", data)
		}
	})
}

// crashProbe is an Announcer that calls crash at the moment at which a set would take effect.
type crashProbe struct {
	fakeAnnouncer
	crash func()
}

func (c *crashProbe) Set(context.Context, wanted.Set) error { c.crash(); return nil }

// TestRestartRestoresNoWithdrawnRule checks that a speaker that crashes just as a rule is narrowed
// does not restore the wide rule. If the file cannot be updated, it must have been deleted.
func TestRestartRestoresNoWithdrawnRule(t *testing.T) {
	wide := wanted.Set{Revision: 10, Routes: []*wanted.Route{ruleFor(t, "dst 203.0.113.0/24 => discard", 90, "edge")}}
	narrow := wanted.Set{Revision: 12, Routes: []*wanted.Route{ruleFor(t, "dst 203.0.113.0/25 => discard", 90, "edge")}}
	for name, row := range map[string]struct{ byOthers, diskFails bool }{
		"by the controller": {}, "by the other nodes": {byOthers: true}, "the disk fails": {diskFails: true}, "both": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) { // so that a slow disk does not use up appendWait
				path, probe := filepath.Join(t.TempDir(), "set"), &crashProbe{crash: func() {}}
				// The store st belongs to the running speaker, and next to its successor after the
				// crash.
				st, next := storeAt(path, probe), storeAt(path, &fakeAnnouncer{})
				n := &Narrowed{Announcer: st}
				err := errors.Join(n.Set(t.Context(), wide), st.rewriteFile())
				// Closing the file makes the next append fail.
				if st.appends.Wait(); row.diskFails {
					err = errors.Join(err, st.file.Close())
				}
				var got wanted.Set
				var loading error
				// The successor loads the file at the moment at which the narrow rule would take
				// effect.
				probe.crash = func() { got, loading = next.Load() }
				if row.byOthers {
					err = errors.Join(err, n.Follow(t.Context(), View{Revision: 12, Routes: narrow.Routes}))
				} else {
					err = errors.Join(err, n.Set(t.Context(), narrow))
				}
				switch {
				case err != nil:
					t.Fatal(err)
				case row.diskFails:
					if !errors.Is(loading, fs.ErrNotExist) {
						t.Errorf("Load() = %+v, %v; want fs.ErrNotExist", got, loading)
					}
				case loading != nil || !sameRules(got, narrow) || got.IncompleteUntil == 0:
					t.Errorf("Load() = %+v, %v; want the narrow rule and a non-zero IncompleteUntil", got, loading)
				case next.Set(t.Context(), got) != nil || next.Set(t.Context(), wide) == nil:
					t.Error("after the restart: Set rejected the restored set or accepted the older wide one, want only the restored set accepted")
				}
				next.appends.Wait()
			})
		})
	}
}

// TestHungDiskDoesNotBlockWithdrawals checks that withdrawals take effect while the file cannot be
// written, and that the file is updated afterwards. Holding the Store's mutex simulates the hung
// disk.
func TestHungDiskDoesNotBlockWithdrawals(t *testing.T) {
	path, a := filepath.Join(t.TempDir(), "set"), &fakeAnnouncer{}
	st, routes := storeAt(path, a), []*wanted.Route{hostRoute(1, 1), hostRoute(2, 1)}
	err := errors.Join(st.Set(t.Context(), wanted.Set{Revision: 1, Routes: routes}), st.rewriteFile())
	st.mu.Lock()
	err = errors.Join(err, st.Set(t.Context(), wanted.Set{Revision: 2, Routes: routes[1:]}), st.Set(t.Context(), wanted.Set{Revision: 3}))
	st.mu.Unlock()
	st.appends.Wait()
	got, loading := storeAt(path, nil).Load()
	if err := errors.Join(err, loading); err != nil || a.count() != 3 || got.Revision != 3 || len(got.Routes) != 0 {
		t.Errorf("%d sets took effect, saved set = %+v, error %v; want 3, revision 3 without routes, nil", a.count(), got, err)
	}
}

// TestStoreSavesAddedRoutesPromptly checks that each set that adds a route is saved without waiting
// for a timer.
func TestStoreSavesAddedRoutesPromptly(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "set")
		st := storeAt(path, &fakeAnnouncer{})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- st.Run(ctx) }()
		var set wanted.Set
		for i := range 3 {
			set.Revision, set.Routes = set.Revision+1, append(slices.Clone(set.Routes), hostRoute(i, 1))
			err := st.Set(ctx, set)
			synctest.Wait()
			if got, loading := storeAt(path, nil).Load(); err != nil || loading != nil || !sameRules(got, set) {
				t.Errorf("revision %d: saved set = %+v, Set error %v, Load error %v; want the rules of that revision and no errors", set.Revision, got, err, loading)
			}
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
