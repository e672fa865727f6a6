package drill

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/router/enforcer"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// edges are the routers that carry out rules.
func edges() []string { return []string{"edge1", "edge2"} }

// edgeSocket is where an edge router of the lab tells what it does, as a path of the node.
const edgeSocket = "/lab/data/edge.sock"

// router asks an edge router what it does.
func (a *Testbed) router(ctx context.Context, name string) (enforcer.Status, error) {
	var out enforcer.Status
	node := a.net.Node(name)
	err := node.Do(func() (err error) {
		out, err = enforcer.ReadStatus(ctx, node.Path(edgeSocket))
		return err
	})
	if err != nil {
		return out, fmt.Errorf("cannot ask router %s: %w", name, err)
	}
	return out, nil
}

// telling are the edge routers that run `tidegate lab edge`, and so tell which rules they have at work.
func (a *Testbed) telling() []string {
	return slices.DeleteFunc(edges(), func(name string) bool { return !tells(a.net.Node(name).Spec()) })
}

func tells(s topology.Spec) bool { return slices.Contains(s.Cmd, "edge") }

// clean is an error while a router has rules.
func (a *Testbed) clean(ctx context.Context) error {
	telling := a.telling()
	if len(telling) < len(edges()) {
		r, err := a.admin.ListRules(ctx, &pb.ListRulesRequest{})
		if err != nil {
			return err
		}
		if n := len(r.GetRules()); n > 0 {
			return fmt.Errorf("%d rules are not withdrawn yet, %s among them", n, r.GetRules()[0].GetRule())
		}
	}
	for _, name := range telling {
		s, err := a.router(ctx, name)
		if err != nil {
			return err
		}
		if len(s.Rules) > 0 {
			return fmt.Errorf("router %s still has %d rules, %s among them", name, len(s.Rules), s.Rules[0].Rule)
		}
	}
	return nil
}

// wanted are the rules of a mitigation, and the routers that were seen to have them.
type wanted struct {
	keys []flowspec.Key
	at   []string
}

// wants notes which rules a mitigation has. New ones are looked for anew.
func (p *play) wants(mitigation string, rules []string) {
	var keys []flowspec.Key
	for _, text := range rules {
		if r, err := flowspec.ParseRule(text); err == nil {
			keys = append(keys, r.Match.Key())
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if w := p.rules[mitigation]; len(keys) > 0 && (w == nil || !slices.Equal(w.keys, keys)) {
		p.rules[mitigation] = &wanted{keys: keys}
	}
}

// watchRouters follows which rules the edge routers hear and have at work. The times are their own.
func (p *play) watchRouters(ctx context.Context) {
	t := time.NewTicker(2 * lookEvery)
	defer t.Stop()
	for last := false; ; {
		for _, name := range p.arena.telling() {
			ask, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			// A router that does not answer has been killed, or will be asked again.
			if s, err := p.arena.router(ask, name); err == nil {
				p.routed(name, s.Rules)
			}
			cancel()
		}
		if last {
			return
		}
		select {
		case <-ctx.Done():
			last = true
		case <-t.C:
		}
	}
}

// routed tells of each mitigation whose rules a router has, all of them.
func (p *play) routed(router string, rules []enforcer.Rule) {
	type moments struct{ heard, installed time.Time }
	has := map[flowspec.Key]moments{}
	for _, r := range rules {
		parsed, err := flowspec.ParseRule(r.Rule)
		if err == nil && !r.Installed.IsZero() {
			has[parsed.Match.Key()] = moments{r.Heard, r.Installed}
		}
	}
	var events []Event
	p.mu.Lock()
	// Heard is of the word that counts now, which another node may have repeated since.
	for id, w := range p.rules {
		if slices.Contains(w.at, router) || slices.ContainsFunc(w.keys, func(k flowspec.Key) bool { _, ok := has[k]; return !ok }) {
			continue
		}
		w.at = append(w.at, router)
		first, last := has[w.keys[0]].heard, has[w.keys[0]].installed
		for _, k := range w.keys {
			if has[k].heard.After(first) { // a rule may have been there before, for another mitigation
				first = has[k].heard
			}
			if has[k].installed.After(last) {
				last = has[k].installed
			}
		}
		if first.After(last) {
			first = last
		}
		events = append(events,
			Event{At: Offset(first.Sub(p.began)), Kind: Heard, Who: router, Mitigation: id, Text: fmt.Sprintf("receives the rules of %s", id)},
			Event{At: Offset(last.Sub(p.began)), Kind: Installed, Who: router, Mitigation: id, Text: fmt.Sprintf("has the rules of %s at work", id)})
	}
	p.mu.Unlock()
	for _, e := range events {
		p.happen(e)
	}
}
