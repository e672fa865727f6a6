package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// minMatchedShare is the share of a flood that the rules against it must match.
const minMatchedShare = 0.9

// attack is a flood on one customer. No customer is attacked twice.
type attack struct {
	customer int
	// onLink is true if the target is the customer's link address. No rule may cover that, so the
	// attack needs a person.
	onLink  bool
	running bool
	// incident is the ID on which all nodes have agreed, or empty until they have.
	incident string
	// mayBeLost is true if the attack began after a restored backup, and ended before the restore.
	mayBeLost bool
}

// check checks the cluster after a step. It starts an attack that needs a rule and one that needs a
// person. Both continue through the next step and its check.
func (l *Life) check(ctx context.Context) error {
	if len(l.attacks)+2 >= lifeCustomers {
		return errors.New("too many steps: all customers have been attacked")
	}
	earlier := l.attacks
	onHost, onLink := &attack{customer: len(earlier) + 1, running: true}, &attack{customer: len(earlier) + 2, running: true, onLink: true}
	err := inTurn(
		func() error { return l.awaitOneLeader(ctx) },
		func() error { return await(ctx, "exactly the acknowledged writes", l.checkMitigations) },
		func() error { return l.write(ctx) },
		func() error {
			l.attacks = append(l.attacks, onHost, onLink)
			l.exporter.setAttacks(l.attacks)
			return l.pager.awaitPage(ctx, time.Now(), "customer", customerID(onLink.customer))
		},
		func() error { return await(ctx, "exactly the wanted rules", l.checkRules) },
		func() error { return await(ctx, "one incident for each attack", l.checkIncidents) },
		func() error { return await(ctx, "a customer's traffic from every node", l.checkTraffic) },
		func() error { return l.pager.checkPagedCustomers(l.wasAttacked) },
		func() error { return l.checkRevokedTokens(ctx) },
	)
	for _, a := range earlier {
		a.running = false
	}
	l.exporter.setAttacks(l.attacks)
	return err
}

// awaitOneLeader waits until all nodes name the same leader and the expected members, and until all
// are ready. It also checks that no node or collector has exited.
func (l *Life) awaitOneLeader(ctx context.Context) error {
	var members []string
	for _, n := range l.nodes {
		members = append(members, n.id+" at "+n.apiAddress())
	}
	slices.Sort(members)
	var exited error
	err := await(ctx, "one leader and ready nodes", func(ctx context.Context) error {
		followers := make(map[string][]string)
		var problem error
		for _, n := range l.nodes {
			if exited = n.process.Check(); exited == nil && n.collector != nil {
				exited = n.collector.Check()
			}
			if exited != nil {
				return nil
			}
			s, err := n.status(ctx)
			if err == nil {
				followers[s.GetLeader()] = append(followers[s.GetLeader()], n.id)
				err = checkMembers(s, members)
			}
			if err != nil {
				problem = errors.Join(problem, fmt.Errorf("%s: %w", n.id, err))
			}
		}
		if len(followers) != 1 || followers[""] != nil {
			return errors.Join(fmt.Errorf("the leaders and their followers are %q", followers), problem)
		}
		return problem
	})
	return errors.Join(err, exited)
}

// checkMembers checks that a status lists exactly the wanted members, as ready voters.
func checkMembers(s *pb.StatusResponse, want []string) error {
	var got []string
	for _, m := range s.GetNodes() {
		if !m.GetAnswered() || !m.GetServing() || !m.GetVoter() || m.GetUnready() != "" {
			return fmt.Errorf("%s is not a ready voter: %s%s", m.GetId(), m.GetDetail(), m.GetUnready())
		}
		got = append(got, m.GetId()+" at "+m.GetApiAddress())
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		return fmt.Errorf("the members are %q, want %q", got, want)
	}
	return nil
}

// checkMitigations checks that each node has exactly the acknowledged manual mitigations.
func (l *Life) checkMitigations(ctx context.Context) error {
	return each(l.nodes, func(n *node) error {
		_, err := l.automaticRules(ctx, n)
		return err
	})
}

// automaticRules returns the rules of the node's automatic mitigations. It fails unless these
// belong to attacks on hosts, and the manual mitigations are exactly the acknowledged ones.
func (l *Life) automaticRules(ctx context.Context, n *node) (rules []string, err error) {
	r, err := pb.NewMitigationServiceClient(n.api).List(ctx, &pb.ListRequest{})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", n.id, err)
	}
	var manual []string
	for _, m := range r.GetMitigations() {
		switch {
		case m.GetOrigin() == "operator":
			manual = append(manual, m.GetId())
		case slices.ContainsFunc(l.attacks, func(a *attack) bool { return !a.onLink && customerID(a.customer) == m.GetCustomer() }):
			rules = append(rules, m.GetRules()...)
		default:
			return nil, fmt.Errorf("%s has %s with the rules %q, where no host was attacked", n.id, m.GetId(), m.GetRules())
		}
	}
	return rules, compareSets(n.id, manual, slices.Collect(maps.Keys(l.writes.active)))
}

// compareSets returns an error that names the differences between what holder has and should have.
func compareSets(holder string, got, want []string) error {
	without := func(all, some []string) []string {
		return slices.DeleteFunc(slices.Sorted(slices.Values(all)), func(s string) bool { return slices.Contains(some, s) })
	}
	if missing, extra := without(want, got), without(got, want); len(missing)+len(extra) > 0 {
		return fmt.Errorf("%s lacks %q, and should not have %q", holder, missing, extra)
	}
	return nil
}

// checkRules checks that BIRD has, from each member and from nobody else, the rules of the
// acknowledged writes and of the automatic mitigations, and that they stop the running attacks.
func (l *Life) checkRules(ctx context.Context) error {
	var want, got []string
	var matches []flowspec.Match
	texts, err := l.automaticRules(ctx, l.nodes[0])
	if err != nil {
		return err
	}
	for _, text := range slices.AppendSeq(texts, maps.Values(l.writes.active)) {
		rule, err := flowspec.ParseRule(text)
		if err != nil {
			return err
		}
		matches = append(matches, rule.Match)
		for _, n := range l.nodes {
			want = append(want, fmt.Sprintf("%v from %v", routers.Plain(rule), n.address))
		}
	}
	flood := sim.ReflectionFlood()
	for _, a := range l.attacks {
		if a.running && !a.onLink && flood.MatchedShare(a.target(), matches) < minMatchedShare {
			return fmt.Errorf("no rule stops the attack on %v", a.target())
		}
	}
	table, err := l.table(ctx)
	if err != nil {
		return err
	}
	for _, path := range table {
		got = append(got, fmt.Sprintf("%v from %v", path.Rule, path.From))
	}
	return compareSets("BIRD", got, want)
}

// table returns the router's rules.
func (l *Life) table(ctx context.Context) ([]routers.Seen, error) {
	l.routerMu.Lock()
	defer l.routerMu.Unlock()
	return l.router.Table(ctx)
}

// checkPermanentRule checks that the router has the rule that is never withdrawn.
func (l *Life) checkPermanentRule(ctx context.Context) error {
	l.routerMu.Lock()
	defer l.routerMu.Unlock()
	return l.findPermanentRule(ctx)
}

// findPermanentRule is like checkPermanentRule for a caller that holds routerMu.
func (l *Life) findPermanentRule(ctx context.Context) error {
	_, _, permanent := manualRule(0)
	table, err := l.router.Table(ctx)
	if err == nil && !slices.ContainsFunc(table, func(s routers.Seen) bool { return s.Rule.String() == permanent }) {
		return fmt.Errorf("BIRD has lost the rule %q", permanent)
	}
	return err
}

// checkIncidents checks that each node lists one incident for each attack so far, and no other
// attack. Its ID must be the same on all nodes and at all times, and it must not end before the attack
// does.
func (l *Life) checkIncidents(ctx context.Context) error {
	agreed := make(map[*attack]string)
	for _, n := range l.nodes {
		r, err := pb.NewIncidentServiceClient(n.api).ListIncidents(ctx, &pb.ListIncidentsRequest{})
		if err != nil {
			return fmt.Errorf("%s: %w", n.id, err)
		}
		for _, incident := range r.GetIncidents() {
			if incident.GetKind() == pb.IncidentKind_INCIDENT_KIND_ATTACK && !l.wasAttacked(incident.GetCustomer()) {
				return fmt.Errorf("%s lists %s for %q, which was never attacked", n.id, incident.GetId(), incident.GetCustomer())
			}
		}
		for _, a := range l.attacks {
			var ids []string
			for _, incident := range r.GetIncidents() {
				if incident.GetCustomer() != customerID(a.customer) {
					continue
				}
				ids = append(ids, incident.GetId())
				if a.running && incident.GetEnded() != nil {
					return fmt.Errorf("%s lists %s as ended, but the attack on %v continues", n.id, incident.GetId(), a.target())
				}
			}
			if len(ids) == 0 && a.mayBeLost {
				continue
			}
			if len(ids) != 1 {
				return fmt.Errorf("%s lists the incidents %q for the attack on %v", n.id, ids, a.target())
			}
			if want := cmp.Or(a.incident, agreed[a], ids[0]); ids[0] != want {
				return fmt.Errorf("%s lists the attack on %v as %s, want %s", n.id, a.target(), ids[0], want)
			}
			agreed[a] = ids[0]
		}
	}
	for a, id := range agreed {
		a.incident = id
	}
	return nil
}

// wasAttacked reports whether the customer has been attacked so far.
func (l *Life) wasAttacked(customer string) bool {
	return slices.ContainsFunc(l.attacks, func(a *attack) bool { return customerID(a.customer) == customer })
}

// checkTraffic checks that each node tells the rate of a customer's ordinary traffic, even if its own
// collector is dead.
func (l *Life) checkTraffic(ctx context.Context) error {
	return each(l.nodes, func(n *node) error {
		r, err := pb.NewLoadServiceClient(n.api).GetLoad(ctx, &pb.GetLoadRequest{Customer: customerID(lifeCustomers - 1)})
		if err != nil {
			return fmt.Errorf("%s: %w", n.id, err)
		}
		if r.GetBitsPerSecond() == 0 {
			return fmt.Errorf("%s knows no traffic: %s", n.id, r.GetUnknown())
		}
		return nil
	})
}

// checkToken checks that every node has the named token.
func (l *Life) checkToken(ctx context.Context, name string) error {
	return each(l.nodes, func(n *node) error {
		r, err := pb.NewTokenServiceClient(n.api).ListTokens(ctx, &pb.ListTokensRequest{})
		if err == nil && !slices.ContainsFunc(r.GetTokens(), func(t *pb.Token) bool { return t.GetName() == name }) {
			return fmt.Errorf("%s lacks the token %s", n.id, name)
		}
		return err
	})
}

// checkRevokedTokens checks that no node has a token that is valid although it was revoked.
func (l *Life) checkRevokedTokens(ctx context.Context) error {
	return each(l.nodes, func(n *node) error {
		r, err := pb.NewTokenServiceClient(n.api).ListTokens(ctx, &pb.ListTokensRequest{})
		if err != nil {
			return fmt.Errorf("%s: %w", n.id, err)
		}
		for _, token := range r.GetTokens() {
			if token.GetRevoked() == nil && slices.Contains(l.revoked, token.GetName()) {
				return fmt.Errorf("%s has revived the token %s", n.id, token.GetName())
			}
		}
		return nil
	})
}
