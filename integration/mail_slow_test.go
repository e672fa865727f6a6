//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// mitigationHistories is the part of the output of "mitigation list" that records which emails were
// sent.
type mitigationHistories struct {
	Mitigations []struct {
		ID, Customer string
		History      []struct{ What, Text string }
	}
}

// TestCustomerMailSurvivesLeaderKills kills the leader 100 times while it emails customers about
// attacks, half of those times right after the mail server accepted a message. Each contact must
// get an email about each attack, and a duplicate must have the same Message-ID as the original.
func TestCustomerMailSurvivesLeaderKills(t *testing.T) {
	// Each attack hits another customer, and each customer has two contacts. There are 100 attacks
	// before the first kill and 3 more after each kill.
	const kills, perKill, before = 100, 3, 100
	c := newCluster(t)
	const server = "127.0.0.25:25"
	box := startMailServer(t, c.lab, server)
	c.extraConfig = fmt.Sprintf("mail: {server: %q, from: noc@example.net}\n", server)
	c.startWitness()
	c.startNodes("in-process")
	documents := "kind: Policy\nname: reflected\nvectors: [dns_amplification]\naction: {discard: true}\nlifetime: 12h\n"
	for i := range before + kills*perKill {
		documents += fmt.Sprintf("---\nkind: Customer\nid: c%[1]d\nname: Customer %[1]d\nofficial: [20.%[2]d.%[3]d.0/24]\ncontacts: [noc@c%[1]d.example, it@c%[1]d.example]\n", i, i/256, i%256)
	}
	c.as("admin").mustRun("apply", "-f", c.write("inventory.yaml", documents+c.routerDocuments()), "--reason", "first inventory")
	c.waitSessions(c.members...)

	attacked := 0
	attack := func(n int) {
		var wg sync.WaitGroup
		for range n {
			i := attacked
			attacked++
			wg.Go(func() {
				c.as("detector").signal("send", "--attack", fmt.Sprint(i), "--target", fmt.Sprintf("20.%d.%d.1", i/256, i%256), "--vector", "dns_amplification")
			})
		}
		wg.Wait()
	}
	for range before / 5 { // build a backlog that cannot be sent between two kills
		attack(5)
	}
	arrived := func() int {
		entries, _ := os.ReadDir(box) // the directory is created with the first message
		return len(entries)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 5*time.Minute, errors.New("timed out waiting for the first email"))
	defer cancel()
	if err := routers.Until(ctx, pollInterval, func(context.Context) error {
		if arrived() == 0 {
			return errors.New("none yet")
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	for kill := range kills {
		old := c.leader()
		now := arrived()
		// Even rounds kill the leader as soon as an email arrives, odd rounds at a random time.
		wait := time.Duration(rand.IntN(1000)) * time.Millisecond
		if kill%2 == 0 {
			wait = 1500 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(t.Context(), wait)
		// The leader is killed even if no email arrives.
		_ = routers.Until(ctx, time.Millisecond, func(context.Context) error {
			if kill%2 == 0 && arrived() > now {
				return nil
			}
			return errors.New("not yet")
		})
		cancel()
		old.process.Kill()
		c.start(old)
		attack(perKill)
	}

	// A mitigation's history has one "told" event for each contact that was notified.
	var all mitigationHistories
	ctx, cancel = context.WithTimeoutCause(t.Context(), 10*time.Minute, errors.New("timed out waiting until all contacts are notified"))
	defer cancel()
	if err := routers.Until(ctx, time.Second, func(context.Context) error {
		c.as("viewer").readJSON(&all, "mitigation", "list", "--all")
		told := 0
		for _, m := range all.Mitigations {
			for _, ev := range m.History {
				if ev.What == "told" {
					told++
				}
			}
		}
		if told != 2*attacked {
			return fmt.Errorf("%d contacts were notified, want %d", told, 2*attacked)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	ids, twice := make(map[string]string), 0 // the Message-ID, by recipient and mitigation
	for _, l := range readMail(t, box) {
		for _, m := range l.about {
			key := l.to + " " + m
			if first, again := ids[key]; again {
				twice++
				if first != l.id {
					t.Errorf("%s got two emails about %s with the Message-IDs %s and %s, want equal IDs", l.to, m, first, l.id)
				}
			}
			ids[key] = l.id
		}
	}
	for _, m := range all.Mitigations {
		for _, who := range []string{"noc", "it"} {
			if _, ok := ids[who+"@"+m.Customer+".example "+m.ID]; !ok {
				t.Errorf("contact %s of customer %s got no email about %s, want at least one", who, m.Customer, m.ID)
			}
		}
	}
	t.Logf("%d leaders killed: %d mails arrived, and %d came again", kills, 2*attacked, twice)
}
