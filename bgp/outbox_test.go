package bgp

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// fakeSession records the updates that are sent. It records End-of-RIB as a zero Update.
type fakeSession struct {
	events []session.Event
	sent   []session.Update
}

func (f *fakeSession) Events() []session.Event       { return f.events }
func (f *fakeSession) Send(u []session.Update) error { f.sent = append(f.sent, u...); return nil }

func (f *fakeSession) SendEndOfRIB() error                             { return f.Send([]session.Update{{}}) }
func (*fakeSession) Unacknowledged() (q session.SendQueue, known bool) { return q, false }
func (*fakeSession) Close()                                            {}

func newAnnouncement() *announcement {
	return &announcement{checked: &guard.CheckedRoute{Path: &session.Path{}}}
}

// TestOutboxInitialTableOmitsOnlyWithdrawnRoutes checks that a route that is replaced while the
// session starts is still announced before End-of-RIB, and that a withdrawn route is not.
func TestOutboxInitialTableOmitsOnlyWithdrawnRoutes(t *testing.T) {
	c := &fakeSession{}
	o := &outbox{conn: c, progress: &sendProgress{}, elapsed: func() wanted.Instant { return 7 }, onWrite: func() {}}
	replaced, withdrawn := queuedUpdate{newAnnouncement(), announceQueued}, queuedUpdate{newAnnouncement(), announceQueued}
	o.progress.markUnqueued(replaced.announcement, superseded)
	o.progress.markQueued(withdrawn.announcement, withdrawQueued)
	// With stop closed, run returns after the initial table. The zero Update is End-of-RIB.
	stop := make(chan struct{})
	close(stop)
	o.run(stop, []queuedUpdate{replaced, withdrawn})
	if want := []session.Update{{Path: replaced.checked.Path}, {}}; !slices.Equal(want, c.sent) {
		t.Errorf("outbox sent the updates %v, want %v", c.sent, want)
	}
}

// TestOutboxSkipsSupersededAnnouncements checks that a queued announcement is skipped if its route
// was replaced or withdrawn in the meantime, and that a queued withdrawal is always written.
func TestOutboxSkipsSupersededAnnouncements(t *testing.T) {
	c := &fakeSession{}
	o := &outbox{conn: c, progress: &sendProgress{}, elapsed: func() wanted.Instant { return 7 }, onWrite: func() {}}
	var changes []queuedUpdate
	enqueue := func(a *announcement, d sendState) {
		o.progress.markQueued(a, d)
		changes = append(changes, queuedUpdate{a, d})
	}
	host := func() *announcement {
		a := newAnnouncement()
		enqueue(a, announceQueued)
		return a
	}
	// Four announcements are queued. The first is then replaced, the second is withdrawn, and the
	// third is withdrawn and then announced anew.
	replaced, withdrawn, back, stays := host(), host(), host(), host()
	o.progress.markUnqueued(replaced, superseded)
	enqueue(withdrawn, withdrawQueued)
	enqueue(back, withdrawQueued)
	o.progress.markUnqueued(back, superseded)
	if err := o.write(changes, queuedUpdate.isSuperseded); err != nil {
		t.Fatal(err)
	}
	if want := []session.Update{{Path: stays.checked.Path}, {Path: withdrawn.checked.Path, Withdraw: true}, {Path: back.checked.Path, Withdraw: true}}; !slices.Equal(want, c.sent) {
		t.Errorf("outbox sent the updates %v, want %v", c.sent, want)
	}
	if owed := o.progress.queued.Load(); owed != 0 || stays.state.Load() != announceSent || withdrawn.state.Load() != withdrawSent {
		t.Errorf("after write: %d updates queued, announcement in state %d, withdrawal in state %d; want 0, %d (announceSent), %d (withdrawSent)",
			owed, stays.state.Load(), withdrawn.state.Load(), announceSent, withdrawSent)
	}
}
