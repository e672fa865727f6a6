package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/node"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func (a *app) clusterBackupCommand() *cobra.Command {
	return a.newLongRunningCommand("backup FILE", "back up a node's state to a new file",
		`The node that responds sends its own copy of the state; the output shows how recent that copy is.
The backup contains documents, mitigations, incidents, the latest audit records and token hashes,
but no secrets. The command reads the file back and verifies it before exiting.`, exactArgs("FILE"),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			f, err := os.OpenFile(args[0], os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			done := a.startProgress("receiving the backup")
			b, err := receiveBackup(ctx, c, f)
			done()
			if err = errors.Join(err, f.Close()); err != nil {
				return errors.Join(err, os.Remove(args[0]))
			}
			p.Sentence("%s contains the state of %s at %s.", args[0], b.Node, b.At.UTC().Format(time.RFC3339))
			printBackupSummary(p, b, true)
			return nil
		})
}

// receiveBackup streams a backup from the cluster into f, and then reads the file back to verify
// it.
func receiveBackup(ctx context.Context, c *client.Client, f *os.File) (*controller.Backup, error) {
	stream, err := c.Cluster.Backup(ctx, &pb.BackupRequest{})
	if err != nil {
		return nil, err
	}
	for {
		r, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if _, err := f.Write(r.GetPart()); err != nil {
			return nil, fmt.Errorf("cannot write backup: %w", err)
		}
	}
	if err := f.Sync(); err != nil {
		return nil, fmt.Errorf("cannot write backup: %w", err)
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("cannot read backup: %w", err)
	}
	return controller.ReadBackup(f)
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

func (a *app) clusterRestoreCommand() *cobra.Command {
	var file, confirm string
	var replace bool
	c := a.newCommand("restore FILE --config FILE", "restore a backup into a stopped node's data directory",
		`Stop all nodes. Restore the same backup on every node, each with its own config file and the same
member list, and then start the nodes. A node without the backup could form an empty cluster with
the others.

Running BGP speakers keep announcing their rules until the nodes are back. The unexpired mitigations
in the backup are then announced, and all mitigations started after the backup are withdrawn.`, exactArgs("FILE"),
		func(_ context.Context, p *output.Printer, args []string) error {
			cfg, err := readNodeConfig(file)
			if err != nil {
				return err
			}
			f, err := os.Open(args[0])
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			done := a.startProgress("reading the backup")
			b, err := controller.ReadBackup(f)
			done()
			if err = errors.Join(err, f.Close()); err != nil {
				return err
			}
			// quickToCount is the size in bytes of the largest incident history whose incidents are
			// counted. Counting more would delay the restore, and thus the mitigation of attacks.
			const quickToCount = 4 << 20
			printBackupSummary(p, b, len(b.History) <= quickToCount)
			if err := requireConfirmation(cfg.Node, confirm); err != nil {
				return err
			}
			aside, err := node.Restore(cfg, version(), b, replace, a.now(), a.newLogger(cfg.Log))
			if aside != "" {
				p.Sentence("The node's previous data was moved to %s.", aside)
			}
			if errors.Is(err, controller.ErrNotEmpty) {
				return &client.UsageError{Text: fmt.Sprintf("%s; add --replace to move the existing data aside", err)}
			}
			if err != nil {
				return err
			}
			p.Sentence("%s is restored. Restore the same backup on every other node before you start any node.", cfg.Node)
			return nil
		})
	addConfigFlag(c, &file)
	c.Flags().BoolVar(&replace, "replace", false, "move the node's existing data aside before restoring")
	c.Flags().StringVar(&confirm, "confirm", "", "name of the node, to confirm the restore")
	return c
}

func (a *app) clusterRecoverCommand() *cobra.Command {
	var file, confirm, reason string
	c := a.newCommand("recover --config FILE --reason TEXT", "make a stopped node the only member after all others are permanently lost",
		`Recovers a cluster that has permanently lost its quorum. Changes that only the lost nodes had
stored are lost. Uncommitted entries in this node's log take effect.

Never run this while another node may come back: two clusters would then announce different rules.
First destroy the other nodes or erase their data. If several nodes survive, recover the one with
the highest APPLIED in tidegate cluster status, and join the others with empty data directories.`, exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			cfg, err := readNodeConfig(file)
			if err != nil {
				return err
			}
			if strings.TrimSpace(reason) == "" {
				return &client.UsageError{Text: "--reason is missing; give a reason for the audit log"}
			}
			if err := requireConfirmation(cfg.Node, confirm); err != nil {
				return err
			}
			done, err := node.Recover(cfg, version(), client.ToUTF8(reason), a.newLogger(cfg.Log))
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
	addConfigFlag(c, &file)
	c.Flags().StringVar(&reason, "reason", "", "reason for the recovery, recorded in the audit log"+mandatorySuffix)
	c.Flags().StringVar(&confirm, "confirm", "", "name of the node, to confirm the recovery")
	return c
}
