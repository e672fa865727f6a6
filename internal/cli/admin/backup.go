package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/daemon"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/node"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func clusterBackupCommand(a *cli.App) *cobra.Command {
	var req pb.BackupRequest
	c := a.NewLongRunningCommand("backup FILE", "back up a node's state to a new file",
		`The node that responds sends its own copy of the state. A node without contact with a leader refuses,
unless you accept an outdated state. The backup contains documents, mitigations, incidents, the
latest audit records and token hashes, but no secrets. The command verifies it before exiting.

If FILE is -, the backup goes to standard output, and the summary to standard error.`, cli.ExactArgs("FILE"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			name, save := args[0], saveBackup
			if name == "-" {
				if f, ok := a.Stdout.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
					return &client.UsageError{Text: "a backup is binary: redirect standard output, or name a file"}
				}
				name = "The backup"
				save = a.PrintBackup
				p.W = a.Stderr
			}
			done := a.StartProgress("receiving the backup")
			b, err := save(name, func(w io.Writer) error { return receiveBackup(ctx, c, &req, w) })
			done()
			if err != nil {
				return err
			}
			p.Sentence("%s contains the state of %s at %s.", name, b.Node, b.At.UTC().Format(time.RFC3339))
			printBackupSummary(p, b, true)
			return nil
		})
	c.Flags().BoolVar(&req.AllowOutdated, "allow-outdated", false, "accept the state of a node that has no contact with a leader")
	return c
}

// saveBackup lets receive fill a new file, and reads the file back to verify it. After a failure,
// it leaves no file.
func saveBackup(name string, receive func(io.Writer) error) (b *controller.Backup, err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	defer func() {
		if err = errors.Join(err, f.Close()); err != nil {
			err = errors.Join(err, os.Remove(name))
		}
	}()
	if err := receive(f); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, fmt.Errorf("cannot write backup: %w", err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("cannot read backup: %w", err)
	}
	return controller.ReadBackup(f)
}

// receiveBackup streams a backup from the cluster into w.
func receiveBackup(ctx context.Context, c *client.Client, req *pb.BackupRequest, w io.Writer) error {
	stream, err := c.Cluster.Backup(ctx, req)
	if err != nil {
		return err
	}
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if _, err := w.Write(r.GetPart()); err != nil {
			return fmt.Errorf("cannot write backup: %w", err)
		}
	}
}

// readBackup reads and verifies the named backup file, or standard input if the name is "-".
func readBackup(a *cli.App, name string) (*controller.Backup, error) {
	defer a.StartProgress("reading the backup")()
	if name == "-" {
		return controller.ReadBackup(a.Stdin)
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, &client.UsageError{Text: err.Error()}
	}
	b, err := controller.ReadBackup(f)
	return b, errors.Join(err, f.Close())
}

// printBackupSummary prints a backup's cluster name, log position, record counts and digest.
func printBackupSummary(p *output.Printer, b *controller.Backup, withHistory bool) {
	customers := 0
	for range b.State.Customers() {
		customers++
	}
	p.Sentence("cluster %s, level %d, entry %d: %d customers, %d active mitigations", b.Cluster, b.Level, b.Index, customers, b.State.ActiveCount())
	if withHistory {
		printHistorySummary(p, b)
	}
	p.Sentence("SHA-256 %x", b.Digest)
}

// printHistorySummary prints the number of incidents in a backup, and warns if its incident history
// is incomplete.
func printHistorySummary(p *output.Printer, b *controller.Backup) {
	incidents, missing, err := history.CountExported(strings.NewReader(b.History))
	if incidents > 0 {
		p.Sentence("history: %s", format.Plural(incidents, "incident"))
	}
	if err != nil {
		missing = append(missing, err.Error())
	}
	for _, problem := range missing {
		p.Caution("the incident history in this backup is incomplete: " + problem + ".")
	}
}

// requireConfirmation returns a usage error unless the value of --confirm, passed as the second
// argument, equals the node's name.
func requireConfirmation(name, typed string) error {
	if typed == name {
		return nil
	}
	return &client.UsageError{Text: fmt.Sprintf("nothing was changed; to proceed, add --confirm %s", name)}
}

func clusterRestoreCommand(a *cli.App) *cobra.Command {
	var file, confirm, members string
	var replace bool
	c := a.NewCommand("restore FILE --config FILE", "restore a backup into a stopped node's data directory",
		`Stop all nodes, restore the same backup on each, and start them all. If FILE is -, the backup is read
from standard input. Nothing is moved until the backup has been checked.

The cluster gets the members of the backup. To restore onto other machines, or onto fewer, list them
in every config file and add --members config. Revocations and protected addresses that are newer than
the backup stay in force if the old data of any node shows them.

Running BGP speakers keep announcing their rules until the nodes are back. The unexpired mitigations
in the backup are then announced, and all mitigations started after the backup are withdrawn.`, cli.ExactArgs("FILE"),
		func(_ context.Context, p *output.Printer, args []string) error {
			cfg, err := cli.ReadNodeConfig(file)
			if err != nil {
				return err
			}
			source := controller.MemberSource(members)
			if source != "" && source != controller.MembersFromBackup && source != controller.MembersFromConfig {
				return &client.UsageError{Text: fmt.Sprintf("--members %q is neither backup nor config", members)}
			}
			b, err := readBackup(a, args[0])
			if err != nil {
				return err
			}
			// quickToCount is the size in bytes of the largest incident history whose incidents are
			// counted. Counting more would delay the restore, and thus the mitigation of attacks.
			const quickToCount = 4 << 20
			printBackupSummary(p, b, len(b.History) <= quickToCount)
			if err := requireConfirmation(cfg.Node, confirm); err != nil {
				return err
			}
			done, err := node.Restore(cfg, a.Version, node.RestoreRequest{Backup: b, Members: source, Replace: replace, Now: a.Now()}, daemon.NewLogger(a, cfg.Log))
			if done.Aside != "" {
				p.Sentence("The node's previous data was moved to %s.", done.Aside)
			}
			switch {
			case errors.Is(err, controller.ErrNotEmpty):
				return &client.UsageError{Text: fmt.Sprintf("%s; add --replace to move the existing data aside", err)}
			case errors.Is(err, controller.ErrMembersUnclear):
				return &client.UsageError{Text: fmt.Sprintf("%s; choose the same on every node, with --members backup or --members config", err)}
			case err != nil:
				return err
			}
			printRestored(p, cfg.Node, &done)
			return nil
		})
	cli.AddConfigFlag(c, &file)
	c.Flags().StringVar(&members, "members", "", "take the members from the backup or from the config file: backup or config")
	c.Flags().BoolVar(&replace, "replace", false, "move the node's existing data aside before restoring")
	c.Flags().StringVar(&confirm, "confirm", "", "name of the node, to confirm the restore")
	return c
}

// printRestored describes what the restore of the named node has kept, and the next step.
func printRestored(p *output.Printer, name string, done *node.Restored) {
	if done.Damage != nil {
		p.Caution(fmt.Sprintf("the old data is damaged (%v). Unless another node has it, repeat the latest revocations, and apply the inventory.", done.Damage))
	}
	if n := done.Kept.Revocations; n > 0 {
		p.Sentence("Kept %s from the old data.", format.Plural(n, "revocation"))
	}
	if len(done.Kept.Blocks) > 0 {
		p.Sentence("Kept %s protected, in ProtectedBlock %s.", space.List(done.Kept.Protected), strings.Join(done.Kept.Blocks, ", "))
	}
	p.Sentence("%s is restored. Members: %s.", name, controller.DescribeMembers(done.Members))
	if len(done.Members) > 1 {
		p.Sentence("Restore the same backup on every other member, and start them all.")
	}
}

func clusterRecoverCommand(a *cli.App) *cobra.Command {
	var file, confirm, reason string
	c := a.NewCommand("recover --config FILE --reason TEXT", "make a stopped node the only member after all others are permanently lost",
		`Recovers a cluster that has permanently lost its quorum. Changes that only the lost nodes had
stored are lost. Uncommitted entries in this node's log take effect.

Never run this while another node may come back: two clusters would then announce different rules.
First destroy the other nodes or erase their data. If several nodes survive, recover the one with
the highest APPLIED in tidegate cluster status, and join the others with empty data directories.`, cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			cfg, err := cli.ReadNodeConfig(file)
			if err != nil {
				return err
			}
			if err := requireConfirmation(cfg.Node, confirm); err != nil {
				return err
			}
			done, err := node.Recover(cfg, a.Version, client.ToUTF8(reason), daemon.NewLogger(a, cfg.Log))
			if err != nil {
				return err
			}
			p.Sentence("%s is now the only member, at log entry %d (%s), with %d active mitigations.",
				cfg.Node, done.Index, done.At.UTC().Format(time.RFC3339), done.State.ActiveCount())
			if len(done.Removed) > 0 {
				p.Sentence("Removed members: %s. Never restart them with their old data.", strings.Join(done.Removed, ", "))
			}
			p.Sentence("Start this node, then join new nodes to it.")
			return nil
		})
	cli.AddConfigFlag(c, &file)
	c.Flags().StringVar(&reason, "reason", "", "reason for the recovery, recorded in the audit log")
	c.Flags().StringVar(&confirm, "confirm", "", "name of the node, to confirm the recovery")
	cli.RequireFlags(c, "reason")
	return c
}
