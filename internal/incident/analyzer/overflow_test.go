package analyzer_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
)

// TestMassAttackIsFollowedWithoutGaps checks that no time is missing from an incident while there are
// too many victims for an update at every tick, although the ticks are not exactly a second apart.
func TestMassAttackIsFollowedWithoutGaps(t *testing.T) {
	const tick = time.Second - time.Millisecond
	w := newTestLeader(t)
	for host := range incident.MaxVictims + 1 {
		w.report(fmt.Sprintf("203.0.113.%d/32", host+1), 1)
	}
	now := time.Now()
	scheduler := analyzer.NewScheduler(nil, func() time.Time { return now })
	analyzer.Watch(analyzer.Config{}, analyzer.Deps{Cluster: w.cluster(), Scheduler: scheduler, Incidents: w.incidents, Logger: slog.New(slog.DiscardHandler)})
	followed := func() time.Duration { return w.incidents.Snapshot()[0].GetFollowed().AsDuration() }

	scheduler.Step(t.Context())
	began := now
	first := followed()
	for followed() == first && now.Sub(began) < time.Minute {
		now = now.Add(tick)
		scheduler.Step(t.Context())
	}
	if got, want := followed()-first, now.Sub(began); got != want || want <= tick {
		t.Errorf("the next update came after %v and added %v to the followed time, want the same, and more than one tick", want, got)
	}
}
