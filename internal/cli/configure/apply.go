package configure

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const applyLong = `Applies documents (Customer, ProtectedBlock, Network, Router, Profile, Upstream, Scrubber,
Policy, Safeguards, Detector, Progress) to the cluster atomically. It reads a YAML or JSON file, all
*.yaml, *.yml and *.json files below a directory, or standard input (-f -). If the documents protect
more addresses, active mitigations are narrowed in the same step.

  tidegate plan -f inventory/                     preview the changes
  tidegate apply -f inventory/                    apply them
  tidegate apply -f inventory/ --prune            also delete documents that are not in the files
  tidegate document list -o yaml > copy.yaml      write the inventory to a file

To remove protected address space or more than a few links, confirm the number of removals with
--allow-removals N.

A router profile without a recorded test run requires accept_untested: true in the Router document.
--accept-untested sets this field in every Router document in the files that needs it.`

const planLong = `Previews tidegate apply. It lists the documents and links that would change, the protected address
space that would be removed, and the mitigations that would be narrowed or ended.
Nothing is changed. The exit code is the same as for apply: 3 if the change would be refused.

  tidegate plan -f inventory/
  tidegate plan -f inventory/ --prune             treat the files as the complete inventory
  tidegate plan -f inventory/ --routers DIR       list router subnets that would not be protected
  tidegate plan -f inventory/ --offline           validate the complete inventory without a cluster`

func addFlags(f *cli.DocumentFlags, c *cobra.Command) {
	c.Flags().StringArrayVarP(&f.Files, "file", "f", nil,
		"file or directory with documents, or - for standard input; repeatable")
	c.Flags().BoolVar(&f.Prune, "prune", false, "remove documents that are not in the files")
	c.Flags().StringSliceVar(&f.Deletes, "delete", nil, "KIND/NAME of a document to delete in the same step, such as Customer/uni-a")
	c.Flags().Uint32Var(&f.AllowRemovals, "allow-removals", 0, "number of links and protected blocks that you intend to remove")
	c.Flags().BoolVar(&f.AcceptUntested, "accept-untested", false,
		"accept router profiles without a recorded test run (sets accept_untested: true in their Router documents)")
	cli.RequireFlags(c, "file")
}

// parseDeleteFlags parses the values of --delete into document references.
func parseDeleteFlags(f *cli.DocumentFlags) ([]*pb.DocumentRef, error) {
	var out []*pb.DocumentRef
	for _, text := range f.Deletes {
		ref, err := parseDocumentRef(text)
		if err != nil {
			return nil, err
		}
		out = append(out, ref)
	}
	return out, nil
}

// ApplyCommand returns the command "tidegate apply".
func ApplyCommand(a *cli.App) *cobra.Command {
	var f cli.DocumentFlags
	var w cli.WriteFlags
	var breakGlass, allowNoROA bool
	var vrps string
	cmd := a.NewCommand("apply -f FILE|DIR", "apply documents from files to the inventory", applyLong, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			docs, err := f.LoadDocuments(a)
			if err != nil {
				return err
			}
			if breakGlass {
				if _, err := w.RequireReason(); err != nil {
					return err
				}
			}
			if err := confirmDiversions(ctx, a, vrps, docs, allowNoROA); err != nil {
				return err
			}
			if w.Reason == "" {
				w.Reason = "apply " + strings.Join(f.Files, " ")
			}
			deletes, err := parseDeleteFlags(&f)
			if err != nil {
				return err
			}
			return applyDocuments(ctx, a, p, &pb.ApplyRequest{
				RequestId: w.EnsureRequestID(a), Reason: w.Reason, Documents: docs, Deletes: deletes, Prune: f.Prune, AllowRemovals: f.AllowRemovals, BreakGlass: breakGlass,
			}, f.Loaded)
		})
	addFlags(&f, cmd)
	cli.AddBreakGlassFlag(cmd, &breakGlass)
	addVRPsFlag(cmd, &vrps)
	cmd.Flags().BoolVar(&allowNoROA, "allow-no-roa", false, "confirm the diversion of prefixes that no ROA covers")
	w.AddFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = `reason for the change (default "apply FILE")`
	return cmd
}

// applyDocuments sends an apply request and prints its result. The argument loaded holds the
// documents as they were read from files. If it is not empty, validation errors include their
// positions in those files.
func applyDocuments(ctx context.Context, a *cli.App, p *output.Printer, req *pb.ApplyRequest, loaded []*manifest.Document) error {
	if !a.TimeoutGiven && api.GoesInParts(pb.InventoryService_Apply_FullMethodName, req) {
		a.Timeout = max(a.Timeout, api.PartsTimeout)
	}
	return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		if err := checkUnmergedImports(ctx, a, c, req.GetDocuments()); err != nil {
			return err
		}
		r, err := c.Inventory.Apply(ctx, req)
		if err != nil {
			return client.LocateViolations(err, loaded)
		}
		if err := p.Applied(r); err != nil {
			return err
		}
		return cli.MarkErrorAsPrinted(client.RequestError(r.GetVerdict()))
	})
}

// PlanCommand returns the command "tidegate plan".
func PlanCommand(a *cli.App) *cobra.Command {
	var f cli.DocumentFlags
	var vrps string
	var configurations []string
	var offline bool
	cmd := a.NewCommand("plan -f FILE|DIR", "preview the changes that apply would make", planLong, cli.ExactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			docs, err := f.LoadDocuments(a)
			if err != nil {
				return err
			}
			if offline {
				return validateOffline(p, docs, f.Loaded)
			}
			if len(a.Servers) == 0 {
				a.PrintNotice("to validate the documents without a cluster, add --offline")
			}
			deletes, err := parseDeleteFlags(&f)
			if err != nil {
				return err
			}
			if err := printRPKIFindingsWithCluster(ctx, a, vrps, docs); err != nil {
				return err
			}
			var saved routerBackups
			if len(configurations) > 0 {
				if saved, err = readRouterBackups(a, configurations, nil); err != nil {
					return err
				}
			}
			return a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
				if err := checkUnmergedImports(ctx, a, c, docs); err != nil {
					return err
				}
				plan := &pb.PlanRequest{Documents: docs, Deletes: deletes, Prune: f.Prune, AllowRemovals: f.AllowRemovals}
				if err := warnOfUnprotectedSubnets(ctx, a, c, saved, plan); err != nil {
					return err
				}
				r, err := c.Inventory.Plan(ctx, plan)
				if err != nil {
					return client.LocateViolations(err, f.Loaded)
				}
				if err := client.RequestError(r.GetVerdict()); err != nil {
					if v := r.GetVerdict().GetViolations(); len(v) > 0 {
						return client.UsageErrorWithPositions(v, f.Loaded)
					}
					return errors.Join(p.Planned(r), cli.MarkErrorAsPrinted(err))
				}
				return cmp.Or(p.Planned(r), saved.damageErr)
			})
		})
	addFlags(&f, cmd)
	addVRPsFlag(cmd, &vrps)
	addRoutersFlag(a, cmd, &configurations)
	cmd.Flags().BoolVar(&offline, "offline", false, "validate the files as a complete inventory, without a cluster")
	for _, needsCluster := range []string{"delete", "vrps", "routers"} {
		cmd.MarkFlagsMutuallyExclusive("offline", needsCluster)
	}
	return cmd
}

// validateOffline applies the documents to an empty cluster in memory, which checks them with the
// same code as a real one.
func validateOffline(p *output.Printer, docs []*pb.Document, loaded []*manifest.Document) error {
	switch _, violations, refusal := api.NewRehearsal(docs); {
	case len(violations) > 0:
		return client.UsageErrorWithPositions(violations, loaded)
	case refusal != "":
		return &client.UsageError{Text: refusal}
	}
	if done, err := p.PrintValueIfStructured(map[string]int{"valid_documents": len(docs)}); done {
		return err
	}
	p.Sentence("Valid: %s. Only a plan with a cluster shows what they would change or remove.", format.Plural(len(docs), "document"))
	return nil
}
