package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const applyLong = `Applies documents (Customer, ProtectedBlock, Network, Router, Profile, Upstream, Scrubber,
Policy, Safeguards, Detector) to the cluster atomically. It reads a YAML or JSON file, all *.yaml,
*.yml and *.json files below a directory, or standard input (-f -). If the documents protect more
addresses, active mitigations are narrowed in the same step.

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
  tidegate plan -f inventory/ --routers DIR       list router subnets that would not be protected`

// documentFlags holds the flags that apply and plan share, and the documents loaded from their
// files. Other commands also use it to load documents.
type documentFlags struct {
	files         []string
	prune         bool
	allowRemovals uint32
	// acceptUntested accepts router profiles without a recorded test run, as if their Router
	// documents set accept_untested.
	acceptUntested bool
	deletes        []string // KIND/NAME
	// size checks the files against the size limits of an apply request. It is nil, meaning no
	// limit, for commands other than apply and plan.
	size   *api.ApplySize
	loaded []*manifest.Document
}

func (f *documentFlags) addFlags(c *cobra.Command) {
	c.Flags().StringArrayVarP(&f.files, "file", "f", nil,
		"file or directory with documents, or - for standard input; repeatable (mandatory)")
	c.Flags().BoolVar(&f.prune, "prune", false, "remove documents that are not in the files")
	c.Flags().StringSliceVar(&f.deletes, "delete", nil, "KIND/NAME of a document to delete in the same step, such as Customer/uni-a")
	c.Flags().Uint32Var(&f.allowRemovals, "allow-removals", 0, "number of links and protected blocks that you intend to remove")
	c.Flags().BoolVar(&f.acceptUntested, "accept-untested", false,
		"accept router profiles without a recorded test run (sets accept_untested: true in their Router documents)")
	c.MarkFlagRequired("file") //nolint:errcheck // fails only for a flag that does not exist
}

// readFiles returns the files below each -f argument, one list per argument. It prints the names of
// skipped files, and fails if the files exceed the size limits of an apply request.
func (f *documentFlags) readFiles(a *app) ([][]strict.File, error) {
	var all [][]strict.File
	for _, path := range f.files {
		done := a.startProgress("reading " + path)
		files, skipped, err := strict.Read(path, a.stdin)
		done()
		if tooLarge := f.checkFileSizes(files, err); tooLarge != nil {
			return nil, fmt.Errorf("%s: %w", path, tooLarge)
		}
		if err != nil {
			return nil, err
		}
		for _, name := range skipped {
			if f.prune && strings.HasPrefix(filepath.Base(name), ".") {
				return nil, fmt.Errorf("%s is hidden and was skipped, so --prune would remove the documents in it; "+
					"rename it, or move it out of %s", name, path)
			}
		}
		if len(skipped) > 0 {
			text := strings.Join(skipped[:min(len(skipped), 5)], ", ")
			if more := len(skipped) - 5; more > 0 {
				text += fmt.Sprintf(" and %d more", more)
			}
			a.printNotice("skipped files that are hidden or do not end in .yaml, .yml or .json: " + text)
		}
		all = append(all, files)
	}
	return all, f.checkEstimatedSize(slices.Concat(all...))
}

// checkEstimatedSize parses a sample of large input files, and returns an error if all of their
// documents would exceed the limits of an apply request.
func (f *documentFlags) checkEstimatedSize(files []strict.File) error {
	// The sizes are in bytes. Smaller input is parsed completely in about a second.
	const long, sample = 8 << 20, 1 << 20
	size := 0
	for _, file := range files {
		size += len(file.Data)
	}
	if f.size == nil || size <= long {
		return nil
	}
	return f.size.Estimate(manifest.ParseSample(files, sample))
}

// checkFileSizes adds the sizes of the given files to the running total, and returns an error if
// the total exceeds the limits of an apply request. This avoids spending seconds on parsing files
// that cannot be applied. The argument err is the error from strict.Read.
func (f *documentFlags) checkFileSizes(files []strict.File, err error) error {
	if f.size == nil {
		return nil
	}
	if errors.Is(err, strict.ErrTooLong) {
		return api.ErrApplyTooLong
	}
	for _, file := range files {
		if err := f.size.Add(file.Data); err != nil {
			return err
		}
	}
	return nil
}

// loadDocuments reads and parses the files and returns their documents. It reports any failure as a
// usage error. For a very large inventory, it also raises the default timeout.
func (f *documentFlags) loadDocuments(a *app) ([]*pb.Document, error) {
	all, err := f.readFiles(a)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	for i, files := range all {
		done := a.startProgress("reading " + f.files[i])
		docs, err := manifest.ParseFiles(files...)
		done()
		if err != nil {
			return nil, &client.UsageError{Text: err.Error()}
		}
		f.loaded = append(f.loaded, docs...)
	}
	out := manifest.Protos(f.loaded)
	for _, d := range out {
		if r := d.GetRouter(); r != nil && f.acceptUntested && needsAcceptUntested(r) {
			r.AcceptUntested = true
		}
	}
	if !a.timeoutGiven && api.GoesInParts(pb.InventoryService_Plan_FullMethodName, &pb.PlanRequest{Documents: out}) {
		// The server needs seconds to validate this many documents, and longer if it is busy.
		a.timeout = max(a.timeout, api.PartsTimeout)
	}
	return out, nil
}

// parseDeleteFlags parses the values of --delete into document references.
func (f *documentFlags) parseDeleteFlags() ([]*pb.DocumentRef, error) {
	var out []*pb.DocumentRef
	for _, text := range f.deletes {
		ref, err := parseDocumentRef(text)
		if err != nil {
			return nil, err
		}
		out = append(out, ref)
	}
	return out, nil
}

// needsAcceptUntested reports whether the router's profile may lack a recorded test run. The flag
// --accept-untested changes only such routers, so that no document gets accept_untested before it
// needs it.
func needsAcceptUntested(r *pb.Router) bool {
	p, known := profile.Lookup(r.GetProfile())
	if !known {
		// The name refers to a Profile document, whose base profile may be known only to the
		// cluster.
		return r.GetProfile() != ""
	}
	_, admitted := p.Admit(false)
	return !admitted
}

func (a *app) applyCommand() *cobra.Command {
	var f documentFlags
	var w writeFlags
	var breakGlass bool
	var vrps string
	cmd := a.newCommand("apply -f FILE|DIR", "apply documents from files to the inventory", applyLong, exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			f.size = api.NewApplySize()
			docs, err := f.loadDocuments(a)
			if err != nil {
				return err
			}
			if breakGlass {
				if _, err := w.requireReason(); err != nil {
					return err
				}
			}
			if err := a.checkUnmergedImports(ctx, docs, true); err != nil {
				return err
			}
			if err := a.printRPKIFindingsWithCluster(ctx, vrps, docs); err != nil {
				return err
			}
			if w.reason == "" {
				w.reason = "apply " + strings.Join(f.files, " ")
			}
			deletes, err := f.parseDeleteFlags()
			if err != nil {
				return err
			}
			return a.applyDocuments(ctx, p, &pb.ApplyRequest{
				RequestId: w.ensureRequestID(a), Reason: w.reason, Documents: docs, Deletes: deletes, Prune: f.prune, AllowRemovals: f.allowRemovals, BreakGlass: breakGlass,
			}, f.loaded)
		})
	f.addFlags(cmd)
	addBreakGlassFlag(cmd, &breakGlass)
	addVRPsFlag(cmd, &vrps)
	w.addFlags(cmd)
	cmd.Flags().Lookup("reason").Usage = `reason for the change (default "apply FILE")`
	return cmd
}

// applyDocuments sends an apply request and prints its result. The argument loaded holds the
// documents as they were read from files. If it is not empty, validation errors include their
// positions in those files.
func (a *app) applyDocuments(ctx context.Context, p *output.Printer, req *pb.ApplyRequest, loaded []*manifest.Document) error {
	if !a.timeoutGiven && api.GoesInParts(pb.InventoryService_Apply_FullMethodName, req) {
		a.timeout = max(a.timeout, api.PartsTimeout)
	}
	return a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
		r, err := c.Apply(ctx, req)
		if err != nil {
			return client.LocateViolations(err, loaded)
		}
		if err := p.Applied(r); err != nil {
			return err
		}
		return markErrorAsPrinted(client.RequestError(r.GetVerdict()))
	})
}

func (a *app) planCommand() *cobra.Command {
	var f documentFlags
	var vrps string
	var configurations []string
	cmd := a.newCommand("plan -f FILE|DIR", "preview the changes that apply would make", planLong, exactArgs(),
		func(ctx context.Context, p *output.Printer, _ []string) error {
			f.size = api.NewApplySize()
			docs, err := f.loadDocuments(a)
			if err != nil {
				return err
			}
			deletes, err := f.parseDeleteFlags()
			if err != nil {
				return err
			}
			if err := a.checkUnmergedImports(ctx, docs, false); err != nil {
				return err
			}
			if err := a.printRPKIFindingsWithCluster(ctx, vrps, docs); err != nil {
				return err
			}
			var saved routerBackups
			if len(configurations) > 0 {
				if saved, err = a.readRouterBackups(configurations, nil); err != nil {
					return err
				}
			}
			return a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
				plan := &pb.PlanRequest{Documents: docs, Deletes: deletes, Prune: f.prune, AllowRemovals: f.allowRemovals}
				if err := a.warnOfUnprotectedSubnets(ctx, c, saved, plan); err != nil {
					return err
				}
				r, err := c.Plan(ctx, plan)
				if err != nil {
					return client.LocateViolations(err, f.loaded)
				}
				if err := client.RequestError(r.GetVerdict()); err != nil {
					if v := r.GetVerdict().GetViolations(); len(v) > 0 {
						return client.UsageErrorWithPositions(v, f.loaded)
					}
					return errors.Join(p.Planned(r), markErrorAsPrinted(err))
				}
				return cmp.Or(p.Planned(r), saved.damageErr)
			})
		})
	f.addFlags(cmd)
	addVRPsFlag(cmd, &vrps)
	a.addRoutersFlag(cmd, &configurations)
	return cmd
}
