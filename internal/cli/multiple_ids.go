package cli

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
)

// OneOrMoreArgs returns a validator that requires at least one positional argument.
func OneOrMoreArgs(name string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return &client.UsageError{Text: fmt.Sprintf("%s is missing; usage: %s", name, cmd.UseLine())}
		}
		return nil
	}
}

// canonicalID returns a mitigation or approval ID in the form that lists show, such as M17 for
// "m17" or "17". It returns any other text unchanged.
func canonicalID(id string) string {
	for _, letter := range []string{"M", "A"} {
		if _, n, err := spelling.ID(id, letter); err == nil {
			return letter + strconv.FormatUint(n, 10)
		}
	}
	return id
}

// uniqueIDs returns the given IDs without duplicates, compared in canonical form. Without this, a
// mitigation that is named twice would be extended twice.
func uniqueIDs(ids []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		again := seen[canonicalID(id)]
		seen[canonicalID(id)] = true
		return again
	})
}

// ForEachID calls f for each distinct ID. If there are several, it prints each error immediately
// and continues with the remaining IDs. It returns the first error, which determines the exit code.
func (a *App) ForEachID(p *output.Printer, ids []string, f func(id string) error) error {
	ids = uniqueIDs(ids)
	if len(ids) == 1 {
		return f(ids[0])
	}
	var first error
	for i, id := range ids {
		if i > 0 {
			p.PrintSeparator()
		}
		err := f(id)
		if _, printed := errors.AsType[*PrintedError](err); err != nil && !printed {
			a.PrintError(err)
		}
		if first == nil {
			first = err
		}
	}
	a.PrintRetryHint(client.ExitCodeFor(first))
	return MarkErrorAsPrinted(first)
}

// RequestIDFor returns the request ID for the write to one mitigation or approval, given all IDs on
// the command line. If there are several, it appends the object's ID to the command's request ID,
// so that the cluster can tell the writes apart and recognise a retry of each.
func (w *WriteFlags) RequestIDFor(a *App, ids []string, id string) string {
	if len(uniqueIDs(ids)) == 1 {
		return w.EnsureRequestID(a)
	}
	return w.EnsureRequestID(a) + "-" + canonicalID(id)
}
