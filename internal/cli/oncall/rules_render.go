package oncall

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/bgp/config/render"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const renderLong = `Prints the rules as configuration to paste while BGP is down. For Junos and IOS XR, this is local
router configuration. For BIRD, ExaBGP and GoBGP, it announces the rules from a BGP speaker that still
works. Any node can respond, even without a leader. The first lines explain where to paste the output.

Provider blackholes, and rules that the format cannot express exactly, are omitted and listed with the
reason; the exit code is then 3. Request such blackholes from the provider directly.

Generate and save the --undo configuration at the same time: a later one would lack the rules that have
ended in the meantime.

  tidegate rules render --format junos --router edge1 > edge1.txt
  tidegate rules render --format junos --router edge1 --undo > edge1-undo.txt`

// staleRulesAge is how long a node may be without contact with the leader before its rules count as
// possibly outdated. It is at least two raft heartbeat timeouts.
const staleRulesAge = 2 * time.Second

// printedRules is the output of `tidegate rules render` with -o json or -o yaml.
type printedRules struct {
	Format   string   `json:"format"`
	Text     string   `json:"text"`
	Problems []string `json:"problems"`
}

func rulesRenderCommand(a *cli.App) *cobra.Command {
	var format string
	var routers []string
	var undo bool
	c := a.NewLongRunningCommand("render --format FORMAT", "print the rules as configuration, for when BGP is down", renderLong, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			f, err := render.ParseFormat(format)
			if err != nil {
				return &client.UsageError{Text: "--format: " + err.Error()}
			}
			items, err := fetchRenderItems(ctx, a, c, routers)
			if err != nil {
				return err
			}
			options, err := fetchDiscardNextHops(ctx, c, routers)
			if err != nil {
				return err
			}
			write := render.Rules
			if undo {
				write = render.Undo
			}
			text, problems := write(f, items, options)
			return printRenderedRules(a, p, f, text, problems)
		})
	c.Flags().StringVar(&format, "format", "", "one of "+renderFormatNames())
	cli.RequireFlags(c, "format")
	c.Flags().StringSliceVar(&routers, "router", nil, "print only the rules for these routers (default: all routers)")
	c.Flags().BoolVar(&undo, "undo", false, "print the configuration that removes the same rules")
	return c
}

func notRenderedMessage(n int) string {
	if n == 1 {
		return "1 rule is not rendered"
	}
	return fmt.Sprintf("%d rules are not rendered", n)
}

// renderFormatNames returns the valid --format values of "rules render", separated by commas.
func renderFormatNames() string {
	var names []string
	for _, f := range render.Formats() {
		names = append(names, f.String())
	}
	return strings.Join(names, ", ")
}

// printRenderedRules prints the rendered configuration, and lists the rules that could not be
// rendered on standard error. It returns a refusal if there are any such rules.
func printRenderedRules(a *cli.App, p *output.Printer, f render.Format, text []byte, problems []render.Problem) error {
	out := printedRules{Format: f.String(), Text: string(text), Problems: []string{}}
	for _, problem := range problems {
		out.Problems = append(out.Problems, problem.String())
		a.PrintNotice("not rendered: " + problem.String())
	}
	done, err := p.PrintValueIfStructured(out)
	if !done {
		_, err = a.Stdout.Write(text)
	}
	if err == nil && len(problems) > 0 {
		err = cli.MarkErrorAsPrinted(&client.RefusedError{Verdict: &pb.Verdict{Text: notRenderedMessage(len(problems))}})
	}
	return err
}

// fetchRenderItems returns the rules for the named routers without duplicates, or all rules if
// routers is empty. It warns if the responding node may have outdated rules.
func fetchRenderItems(ctx context.Context, a *cli.App, c *client.Client, routers []string) ([]render.Item, error) {
	if len(routers) == 0 {
		routers = []string{""}
	}
	var out []render.Item
	seen := make(map[string]bool)
	for _, name := range routers {
		old := false
		var rules []*pb.Rule
		for r, err := range rulePages(ctx, c, &pb.ListRulesRequest{Router: name, MostRouters: 1}) {
			if err != nil {
				return nil, err
			}
			rules = append(rules, r.GetRules()...)
			if age := r.GetRead().GetAge().AsDuration(); !old && (r.GetRead().GetNoLeaderSinceStart() || age >= staleRulesAge) {
				old = true
				a.PrintNotice(fmt.Sprintf("node %s last had contact with a leader %s ago; the rules may be outdated",
					r.GetRead().GetNode(), output.FormatDuration(age)))
			}
		}
		for _, rule := range rules {
			// A rule without a mitigation is being withdrawn: a session still has it, but it is no
			// longer desired.
			if seen[rule.GetKey()] || len(rule.GetMitigations()) == 0 {
				continue
			}
			seen[rule.GetKey()] = true
			item, err := parseRenderItem(rule)
			if err != nil {
				return nil, err
			}
			out = append(out, item)
		}
	}
	return out, nil
}

// parseRenderItem converts a rule from the API to a render.Item. For a FlowSpec rule, the parsed
// text must match the rule's key, because rendering a misread rule is worse than rendering none.
func parseRenderItem(rule *pb.Rule) (render.Item, error) {
	note := strings.Join(rule.GetMitigations(), " ")
	raw, err := hex.DecodeString(rule.GetKey())
	if err != nil {
		return render.Item{}, fmt.Errorf("cannot read the key of rule %q: %w", rule.GetRule(), err)
	}
	key := flowspec.Key(raw)
	if p, carries := wanted.UnicastPrefix(key); carries != 0 {
		family := flowspec.IPv6
		if p.Addr().Is4() {
			family = flowspec.IPv4
		}
		m, err := flowspec.NewMatch(family, flowspec.Destination(p))
		item := render.Item{Rule: flowspec.Rule{Match: m}, RTBH: true, Note: note}
		if carries == wanted.Upstream {
			if rule.GetAction() == nil { // The route may be a diversion, which must not become a blackhole.
				return item, fmt.Errorf("cannot use rule %q: the node does not state its action; upgrade the node", rule.GetRule())
			}
			item.Upstream = cmp.Or(strings.ReplaceAll(rule.GetAction().GetUpstream(), ",", ", "), "the provider")
			item.Diverted = rule.GetAction().GetDivert()
		}
		return item, err
	}
	r, err := flowspec.ParseRule(rule.GetRule())
	if err != nil {
		return render.Item{}, fmt.Errorf("cannot read rule %q: %w; is this tidegate older than the cluster?", rule.GetRule(), err)
	}
	if r.Match.Key() != key {
		return render.Item{}, fmt.Errorf("cannot use rule %q: its key is %s; is this tidegate older than the cluster?", rule.GetRule(), rule.GetKey())
	}
	return render.Item{Rule: r, Note: note}, nil
}

// fetchDiscardNextHops returns the RTBH next hops from the documents of the named routers, or of
// all routers if none is named. If the routers have different next hops for a family, that next hop
// is left unset, because the rendered configuration can contain only one.
func fetchDiscardNextHops(ctx context.Context, c *client.Client, routers []string) (render.Options, error) {
	r, err := c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Router"})
	if err != nil {
		return render.Options{}, err
	}
	var ipv4Hops, ipv6Hops []netip.Addr
	for _, d := range r.GetDocuments() {
		router := d.GetRouter()
		if len(routers) > 0 && !slices.Contains(routers, router.GetName()) {
			continue
		}
		if hop, err := netip.ParseAddr(router.GetDiscardIpv4()); err == nil {
			ipv4Hops = append(ipv4Hops, hop)
		}
		if hop, err := netip.ParseAddr(router.GetDiscardIpv6()); err == nil {
			ipv6Hops = append(ipv6Hops, hop)
		}
	}
	return render.Options{DiscardIPv4: commonAddress(ipv4Hops), DiscardIPv6: commonAddress(ipv6Hops)}, nil
}

// commonAddress returns the address that all elements share, or the zero address if they differ or
// there are none. It modifies the slice.
func commonAddress(all []netip.Addr) netip.Addr {
	slices.SortFunc(all, netip.Addr.Compare)
	all = slices.Compact(all)
	if len(all) == 1 {
		return all[0]
	}
	return netip.Addr{}
}
