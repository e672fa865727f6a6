package oncall

import (
	"context"
	"iter"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const rulesLong = `Shows each rule and its state on each BGP session. Only confirmed states are shown:

  committed    in the replicated state, not yet written to the session
  sent         written to the session
  refused, over budget, no session     not sent, for this reason
  unknown      the node is not responding

"rate 800Mbps (shared)" is one limit that several rules share; -o wide prints each rule's share.

If a rule goes to more than 8 routers, routers in the same state are summarised. --router shows one
router, and -o json shows all.

tidegate knows whether a router accepted, installed or matched a rule only if the router reports it.
It can report refused, accepted, installed or hitting, or that it does not have the rule.`

// RulesCommand returns the command "tidegate rules".
func RulesCommand(a *cli.App) *cobra.Command {
	var req pb.ListRulesRequest
	c := a.NewLongRunningCommand("rules", "list the announced rules and their state; with -o wide, on each session", rulesLong, cli.ExactArgs(),
		func(ctx context.Context, c *client.Client, p *output.Printer, _ []string) error {
			if p.Format == output.Table {
				req.MostRouters = maxListedRouters
			}
			return p.RulePages(rulePages(ctx, c, &req))
		})
	c.Flags().StringVar(&req.Mitigation, "mitigation", "", "show only the rules of this mitigation")
	c.Flags().StringVar(&req.Customer, "customer", "", "show only the rules of this customer's mitigations")
	c.Flags().StringVar(&req.Router, "router", "", "show only the sessions with this router")
	c.AddCommand(rulesRenderCommand(a), rulesReleaseCommand(a))
	return c
}

const (
	// maxListedRouters is the largest number of routers for which a rule gets one table row per
	// router.
	maxListedRouters = 8
	// FirstRulePageSize is small, so that the first rules appear quickly. laterRulePageSize is the
	// largest page that a node returns.
	FirstRulePageSize, laterRulePageSize = 50, 10_000
)

// rulePages returns an iterator over the pages of rules that req selects.
func rulePages(ctx context.Context, c *client.Client, req *pb.ListRulesRequest) iter.Seq2[*pb.ListRulesResponse, error] {
	return cli.Paginate(ctx, func(ctx context.Context, token string) (*pb.ListRulesResponse, error) {
		req.PageToken = token
		req.PageSize = laterRulePageSize
		if token == "" {
			req.PageSize = FirstRulePageSize
		}
		return c.Rules.ListRules(ctx, req)
	})
}

func rulesReleaseCommand(a *cli.App) *cobra.Command {
	var key string
	c := cli.NewWriteCommand(a, "release ROUTER --reason TEXT", "release quarantined rules of a router",
		`If a router closes its BGP session after receiving a rule, and again when that rule is retried alone,
all nodes quarantine the rule for that router for a day. Release the rule once the router is fixed. If
the router closes its session again, the rule is quarantined again.`, cli.ExactArgs("ROUTER"),
		(*output.Printer).RulesReleased,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.ReleaseRulesResponse, error) {
			return c.Rules.ReleaseRules(ctx, &pb.ReleaseRulesRequest{RequestId: w.ID(), Reason: w.Reason, Router: args[0], Key: key})
		})
	c.Flags().StringVar(&key, "key", "", "release only the rule with this key, as shown by tidegate rules -o json")
	return c
}
