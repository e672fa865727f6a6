package configure

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/importer/routers"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const importRoutersLong = `Reads saved configurations of Junos (brace or set format), IOS XR, EOS, SR OS (classic or MD-CLI)
and FRR from plain or gzipped files, directories (recursively), or standard input (-). Pass all
routers at once, so that links between your routers can be distinguished from customer links.

  tidegate import routers /var/backups/routers > links.yaml
  tidegate import routers --list /var/backups/routers          list and classify every subnet
  tidegate import routers --check /var/backups/routers         list unprotected subnets
  tidegate plan -f links.yaml --routers /var/backups/routers   check again with the new documents

Import or apply the customers first. A link is assigned to a customer based on a static route to its
official prefixes, its AS number (a tag such as as65010), or a description with its ID or name,
unless the evidence conflicts. Existing links are kept. All other links are listed and added to a
protected block, as are loopbacks, management subnets and links between your routers.

--check compares the subnets with the documents in --server or --dir, and exits with 3 if a subnet is
unprotected. A truncated or empty backup, or a line that cannot be parsed, results in exit code 2;
the rest is still read. A README or a script among the backups is skipped with a warning.`

func importRoutersCommand(a *cli.App) *cobra.Command {
	var f importFlags
	var list, check bool
	var ignore []string
	c := a.NewCommand("routers FILE|DIR...", "print documents for the links in router configurations", importRoutersLong, cobra.MinimumNArgs(1),
		func(ctx context.Context, p *output.Printer, args []string) error {
			if f.dir == "" {
				f.noServerWarning = "no customers are known, and nothing counts as protected; set --server, or --dir with the documents"
			}
			if slices.Contains(ignore, "") {
				return &client.UsageError{Text: "--ignore is empty, and would hide every problem; give a part of the message"}
			}
			saved, err := readRouterBackups(a, args, ignore)
			if err != nil {
				return err
			}
			if !list && !check {
				return cmp.Or(runImport(ctx, a, p, &f, func(known []*pb.Document) (*importer.Collection, error) {
					found := routers.Collect(f.source, routers.FindSubnets(saved.routers, known), known)
					found.Incomplete = len(saved.problems) > 0
					return found, nil
				}), saved.incompleteError())
			}
			known, _, err := loadExistingDocuments(ctx, a, f.dir, f.noServerWarning, false)
			if err != nil {
				return err
			}
			subnets := routers.FindSubnets(saved.routers, known)
			if list {
				return cmp.Or(saved.printSubnets(p, subnets), saved.incompleteError())
			}
			return cmp.Or(reportUnprotectedSubnets(a, p, saved, subnets), saved.incompleteError())
		})
	c.Flags().StringArrayVar(&ignore, "ignore", nil, "ignore problems whose message contains this text, such as a file name; repeatable")
	c.Flags().StringVar(&f.source, "source", "routers",
		"name of the import source; a later import with the same name replaces this one's protected blocks")
	c.Flags().StringVar(&f.dir, "dir", "", "write a file for each document into this directory")
	f.addProtectFlag(c)
	c.Flags().BoolVar(&list, "list", false, "list the subnets instead of printing documents")
	c.Flags().BoolVar(&check, "check", false, "list the unprotected subnets instead of printing documents")
	c.MarkFlagsMutuallyExclusive("list", "check", "protect")
	return c
}

// reportUnprotectedSubnets implements --check. It prints the router subnets that should be
// protected but are not, and returns an error if there are any.
func reportUnprotectedSubnets(a *cli.App, p *output.Printer, saved routerBackups, subnets []routers.Subnet) error {
	unresolved := routers.UnresolvedSubnets(subnets)
	inside := 0
	for _, s := range subnets {
		if s.Kind == routers.Network && s.Official && !s.Protected {
			inside++
		}
	}
	if inside > 0 {
		a.PrintNotice(fmt.Sprintf("%s large enough for hosts %s inside official prefixes and left unprotected, "+
			"so that attacks on those hosts can be mitigated; --list shows them",
			format.Plural(inside, "subnet"), reason.Choose(inside, "is", "are")))
	}
	if err := saved.printSubnets(p, unresolved); err != nil || len(unresolved) == 0 {
		return err
	}
	return reportUnprotected(a, fmt.Sprintf("%s of %d %s not protected", format.Plural(len(unresolved), "subnet"), len(subnets), reason.Choose(len(unresolved), "is", "are")))
}

// addRoutersFlag adds the --routers flag. It names saved router configurations, which are used to
// check that the inventory is complete.
func addRoutersFlag(a *cli.App, c *cobra.Command, paths *[]string) {
	c.Flags().StringSliceVar(paths, "routers", cli.SplitCommaList(a.Env("TIDEGATE_ROUTERS")),
		"files or directories with saved router configurations; lists connected subnets that would not be protected (TIDEGATE_ROUTERS)")
}

// warnOfUnprotectedSubnets prints the router subnets that would be unprotected after the changes in
// plan were applied.
func warnOfUnprotectedSubnets(ctx context.Context, a *cli.App, c *client.Client, saved routerBackups, plan *pb.PlanRequest) error {
	if len(saved.routers) == 0 {
		return nil
	}
	after := plan.GetDocuments()
	if !plan.GetPrune() {
		known, err := a.FetchAllDocuments(ctx, c)
		if err != nil {
			return err
		}
		superseded := map[string]bool{}
		for _, ref := range plan.GetDeletes() {
			superseded[ref.GetKind()+"/"+ref.GetName()] = true
		}
		for _, d := range plan.GetDocuments() {
			kind, name, _ := output.DescribeDocument(d)
			superseded[kind+"/"+name] = true
		}
		for _, d := range known {
			if kind, name, _ := output.DescribeDocument(d); !superseded[kind+"/"+name] {
				after = append(after, d)
			}
		}
	}
	subnets := routers.FindSubnets(saved.routers, after)
	unresolved := routers.UnresolvedSubnets(subnets)
	if len(unresolved) == 0 && len(saved.problems) > 0 {
		a.PrintNotice("parts of the router configurations could not be parsed, so a link may be unprotected")
		return nil
	}
	if len(unresolved) == 0 {
		a.PrintNotice(fmt.Sprintf("all %d subnets of the routers would be protected, or are official prefixes", len(subnets)))
		return nil
	}
	a.PrintNotice(fmt.Sprintf("%s of the routers would not be protected:", format.Plural(len(unresolved), "subnet")))
	for _, s := range unresolved {
		printFindings(a, []importer.Finding{{Place: s.Place(), Text: s.String()}})
	}
	return nil
}
