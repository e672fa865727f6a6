package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DocumentFlags holds the flags that apply and plan share, and the documents loaded from their
// files. Other commands also use it to load documents.
type DocumentFlags struct {
	Files         []string
	Prune         bool
	AllowRemovals uint32
	// AcceptUntested accepts router profiles without a recorded test run, as if their Router
	// documents set accept_untested.
	AcceptUntested bool
	Deletes        []string // KIND/NAME
	Loaded         []*manifest.Document
}

// readFiles returns the files below each -f argument, one list per argument. It prints the names of
// skipped files.
func (f *DocumentFlags) readFiles(a *App) ([][]strict.File, error) {
	var all [][]strict.File
	for _, path := range f.Files {
		done := a.StartProgress("reading " + path)
		files, skipped, err := strict.Read(path, a.Stdin)
		done()
		if errors.Is(err, strict.ErrTooLong) && f.Prune {
			// Pruning after one part would remove the documents of all other parts.
			return nil, fmt.Errorf("%w, without --prune", err)
		}
		if err != nil {
			return nil, err
		}
		for _, name := range skipped {
			if f.Prune && strings.HasPrefix(filepath.Base(name), ".") {
				return nil, fmt.Errorf("%s is hidden and was skipped, so --prune would remove the documents in it; "+
					"rename it, or move it out of %s", name, path)
			}
		}
		if len(skipped) > 0 {
			text := strings.Join(skipped[:min(len(skipped), 5)], ", ")
			if more := len(skipped) - 5; more > 0 {
				text += fmt.Sprintf(" and %d more", more)
			}
			a.PrintNotice("skipped files that are hidden or do not end in .yaml, .yml or .json: " + text)
		}
		all = append(all, files)
	}
	return all, nil
}

// LoadDocuments reads and parses the files and returns their documents. It reports any failure as a
// usage error. For a very large inventory, it also raises the default timeout.
func (f *DocumentFlags) LoadDocuments(a *App) ([]*pb.Document, error) {
	all, err := f.readFiles(a)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	for i, files := range all {
		done := a.StartProgress("reading " + f.Files[i])
		docs, err := manifest.ParseFiles(files...)
		done()
		if err != nil {
			return nil, &client.UsageError{Text: err.Error()}
		}
		f.Loaded = append(f.Loaded, docs...)
	}
	out := manifest.Protos(f.Loaded)
	for _, d := range out {
		if r := d.GetRouter(); r != nil && f.AcceptUntested && needsAcceptUntested(r) {
			r.AcceptUntested = true
		}
	}
	if !a.TimeoutGiven && api.GoesInParts(pb.InventoryService_Plan_FullMethodName, &pb.PlanRequest{Documents: out}) {
		// The server needs seconds to validate this many documents, and longer if it is busy.
		a.Timeout = max(a.Timeout, api.PartsTimeout)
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
