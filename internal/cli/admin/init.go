package admin

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/daemon"
	"github.com/tidegate/tidegate/internal/cli/newnode"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/node"
)

// InitCommand returns the command "tidegate init".
func InitCommand(a *cli.App) *cobra.Command {
	plan := &newnode.ClusterSpec{}
	var c *cobra.Command
	var exporters []string
	var settings string
	c = a.NewCommand("init", "create the config files and certificates for new nodes",
		`Creates a new node's config file and certificate, and an admin certificate for you. It prompts for
values that are not given as flags, and prints the commands to run next.

For a three-node cluster, run it on one machine and give the addresses of the other two. It creates a
directory for each of them, which you copy to that machine. In the directory of an existing node, it
creates additional nodes that join that node's cluster:

  tidegate init --name n1 --asn 65001 --address 192.0.2.1
  tidegate init --member 192.0.2.2 --member 192.0.2.3

With --exporter, it also sets up attack detection from those routers' flows, for a new or an existing
node, and makes the collector the node's flow store unless it has one. New members get the existing
node's alerts, mail, flow store, SNMP settings and secrets. With --member, it adds the new nodes to an
existing config file, with join: true if that node has run, which keeps it from starting a second
cluster if it loses its data. A repeated command changes nothing.

With --deploy, it runs on any machine, and writes one directory for each node, which is that node's
/etc/tidegate. It updates them when the flags or the --settings change:

  tidegate init --deploy --dir site --settings settings.yaml --name n1 --asn 65001 \
    --address 192.0.2.1 --member n2=192.0.2.2,n3=192.0.2.3`, cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) (err error) {
			if plan.Exporters, err = daemon.ParseExporterPrefixes("--exporter", exporters); err == nil {
				err = daemon.RejectWildcardExporters("--exporter", plan.Exporters)
			}
			if err != nil {
				return err
			}
			if settings != "" && !plan.Deploy {
				return &client.UsageError{Text: "--settings needs --deploy; on a node, write the settings into its config file"}
			}
			return initNodes(a, c, p, plan, settings)
		})
	f := c.Flags()
	f.StringVar(&plan.Dir, "dir", "", "output directory (default: "+newnode.SystemDir+" for root, else the current directory)")
	f.String("name", "", "name of this node")
	f.String("asn", "", "local AS number for this node's BGP sessions")
	f.String("address", "", "address of this machine, at which routers, detectors and other nodes reach it")
	f.StringSlice("member", nil, "address of another node, or NAME=ADDRESS; repeatable or comma-separated")
	f.StringSliceVar(&exporters, "exporter", nil, "addresses or prefixes of routers that send sFlow, NetFlow or IPFIX")
	f.BoolVar(&plan.Observe, "observe", false,
		"with --exporter: list attacks without mitigating them, until you run tidegate detector live")
	f.BoolVar(&plan.Probes, "probes", true, "ping customers' link addresses to measure their lines; --probes=false turns that off")
	f.BoolVar(&plan.Deploy, "deploy", false, "write the files of all nodes for other machines, into --dir")
	f.StringVar(&settings, "settings", "", "with --deploy: file with the sections that all nodes' config files get, such as alerts")
	f.StringVar(&plan.Cluster, "cluster", node.DefaultCluster, "name of the cluster")
	f.Uint16Var(&plan.Port, "port", newnode.DefaultPort, "API port; metrics use this port + 1, and raft this port + 100")
	return c
}

// nothingChanged begins the output of a command that was repeated. Deployment scripts look for it.
const nothingChanged = "Nothing changed."

// initNodes implements `tidegate init`. It writes the files of a new cluster, or adds members,
// detection or probes to the node that already exists in the directory.
func initNodes(a *cli.App, cmd *cobra.Command, p *output.Printer, plan *newnode.ClusterSpec, settings string) error {
	switch {
	case plan.Dir == "" && plan.Deploy:
		return &client.UsageError{Text: "--deploy needs --dir"}
	case plan.Dir == "" && os.Geteuid() == 0:
		plan.Dir = newnode.SystemDir
	}
	var err error
	if plan.Dir, err = filepath.Abs(plan.Dir); err != nil {
		return fmt.Errorf("cannot resolve the path %q: %w", plan.Dir, err)
	}
	var existing *node.Config
	if _, err := os.Lstat(plan.ConfigFile()); err == nil {
		if plan.Deploy {
			return &client.UsageError{Text: fmt.Sprintf("%q is the directory of a node; choose another --dir for --deploy", plan.Dir)}
		}
		cfg, err := cli.ReadNodeConfig(plan.ConfigFile())
		if err != nil {
			return err
		}
		existing = &cfg
	}
	if err := collectInitAnswers(a, cmd, plan, existing); err != nil {
		return err
	}
	if plan.Observe && len(plan.Exporters) == 0 {
		return &client.UsageError{Text: "--observe needs --exporter"}
	}
	plan.Person = "admin"
	for _, key := range []string{"USER", "SUDO_USER"} {
		if name := a.Env(key); auth.CheckName(name) == nil {
			plan.Person = name
		}
	}
	switch {
	case plan.Deploy:
		err = writeDeployment(p, plan, settings)
	case existing != nil:
		err = extendNode(cmd, p, plan, existing)
	default:
		if err = plan.CreateCluster(); err == nil {
			printNewClusterSteps(p, plan)
			printDetectionSteps(p, plan)
		}
	}
	if err != nil {
		return &client.UsageError{Text: err.Error()}
	}
	return nil
}

// writeDeployment writes the files of all nodes for other machines, and lists those that changed.
func writeDeployment(p *output.Printer, plan *newnode.ClusterSpec, settings string) error {
	if settings != "" {
		if err := plan.ReadSettings(settings); err != nil {
			return err
		}
	}
	changed, err := plan.WriteDeployment()
	if err != nil {
		return err
	}
	if len(changed) == 0 {
		p.Sentence(nothingChanged)
		return nil
	}
	p.Sentence("Written to %s:\n\n  %s\n", plan.Dir, strings.Join(changed, "\n  "))
	warnOfEvenNodeCount(p, plan)
	p.Sentence("Copy each node's directory to %s on its machine, for the user tidegate.", newnode.SystemDir)
	p.Sentence("Your certificate is in %s. Keep %s secret, and back it up.", plan.AdminDir(), plan.CADir())
	return nil
}

// extendNode gives the existing node in the directory the probes, the collector and the further
// members that the flags ask for and that it lacks.
func extendNode(cmd *cobra.Command, p *output.Printer, plan *newnode.ClusterSpec, existing *node.Config) error {
	if !cmd.Flags().Changed("probes") {
		plan.Probes = existing.Probes.Enabled
	}
	var edits []string
	if plan.Probes != existing.Probes.Enabled {
		if err := plan.SetProbes(); err != nil {
			return err
		}
		edits = append(edits, "probes")
	}
	local, newCollector := *plan, len(plan.Exporters) > 0 && !plan.HasCollector()
	// New members may get other exporters than an existing collector has.
	if newCollector || len(plan.Exporters) > 0 && len(plan.Others) == 0 {
		if err := local.AddDetection(existing); err != nil {
			return err
		}
		if !existing.Flows.HasStore() {
			edits = append(edits, "flows")
		}
	}
	if len(edits) > 0 {
		p.Sentence("Set %s in %s. Restart the node without its speaker, so that routers keep the rules:\n\n  %s\n",
			strings.Join(edits, " and "), plan.ConfigFile(), nodeRestartCommandLine(plan.ConfigFile()))
		if !existing.IsSingleNode() {
			p.Sentence("The other nodes need the same. Until they have it, tidegate cluster status names them.")
		}
	}
	if newCollector && local.PlainQueries {
		p.Sentence("Every user of this machine can query the collector, and it cannot stand in for another. To change that, start it with --answer-tls, " +
			"and use an https URL in the node's config file.")
	}
	switch {
	case len(plan.Others) > 0:
		return addMembers(p, plan, existing)
	case newCollector:
		printDetectionSteps(p, plan)
	case len(edits) == 0:
		p.Sentence("%s Node %s exists: %s", nothingChanged, existing.Node, plan.ConfigFile())
	}
	return nil
}

// addMembers writes the files of new cluster members into the directory of an existing node, and
// prints the steps to join them.
func addMembers(p *output.Printer, plan *newnode.ClusterSpec, existing *node.Config) error {
	cautions, err := plan.InheritDetection()
	if err != nil {
		return err
	}
	lacks, err := plan.AddNodes(existing)
	if err != nil {
		return err
	}
	admin := plan.AdminDir()
	if existing.TLS == (node.TLSFiles{}) {
		admin = existing.OwnPKIDirs().Admin
	}
	printJoinSteps(p, plan, lacks, admin)
	printDetectionSteps(p, plan)
	for _, text := range cautions {
		p.Sentence("%s", text)
	}
	return nil
}

// collectInitAnswers completes the cluster specification plan from the flags. If a required value
// is missing, it prompts for the remaining values on a terminal, and returns a usage error without
// one. The argument existing is the configuration of the node in the output directory, or nil if
// there is none.
func collectInitAnswers(a *cli.App, cmd *cobra.Command, plan *newnode.ClusterSpec, existing *node.Config) error {
	var unanswered []newnode.Question
	var missing, example []string
	cluster, port := plan.Cluster, plan.Port
	questions := plan.Questions(existing)
	clusterConflicts := cmd.Flags().Changed("cluster") && plan.Cluster != cluster
	portConflicts := cmd.Flags().Changed("port") && plan.Port != port
	if clusterConflicts || portConflicts {
		return &client.UsageError{Text: fmt.Sprintf("node %s exists in cluster %s with port %d: %s; "+
			"omit --cluster and --port to add nodes to its cluster, or use another --dir",
			existing.Node, plan.Cluster, plan.Port, plan.ConfigFile())}
	}
	for _, q := range questions {
		f := cmd.Flags().Lookup(q.Flag)
		switch {
		case f.Changed:
			text := f.Value.String()
			if list, ok := f.Value.(pflag.SliceValue); ok {
				text = strings.Join(list.GetSlice(), ",")
			}
			if err := q.Set(text); err != nil {
				return &client.UsageError{Text: fmt.Sprintf("--%s: %s", q.Flag, err)}
			}
		case q.Need == newnode.Required:
			missing = append(missing, "--"+q.Flag)
			example = append(example, "--"+q.Flag+" "+cmp.Or(q.Default, "ADDRESS"))
			unanswered = append(unanswered, q)
		case q.Need == newnode.Optional:
			unanswered = append(unanswered, q)
		}
	}
	// For an existing node, these flags make a complete command without --member.
	given := cmd.Flags().Changed
	standsAlone := given("exporter") || given("probes") || given("name") && given("asn") && given("address")
	if existing != nil && standsAlone && !given("member") && !plan.Moves(existing) {
		return nil
	}
	in, ok := a.Stdin.(*os.File)
	switch interactive := ok && term.IsTerminal(int(in.Fd())); {
	case len(missing) == 0:
		return nil
	case interactive && existing != nil:
		fmt.Fprintf(a.Stdout, "Node %s exists: %s. You can add nodes to its cluster.\n\n", existing.Node, plan.ConfigFile())
		fallthrough
	case interactive:
		return newnode.PromptForAnswers(cmd.Context(), in, a.Stdout, unanswered)
	case existing != nil:
		return &client.UsageError{Text: fmt.Sprintf("node %s exists: %s. To add nodes to its cluster, pass %s; "+
			"to create a new cluster, use another --dir",
			existing.Node, plan.ConfigFile(), strings.Join(example, " "))}
	default:
		return &client.UsageError{Text: fmt.Sprintf("missing: %s. Cannot prompt without a terminal; "+
			"pass the flags, for example: tidegate init %s",
			strings.Join(missing, ", "), strings.Join(example, " "))}
	}
}

// printNewClusterSteps prints the paths of a new cluster's files, and the commands to run next.
func printNewClusterSteps(p *output.Printer, plan *newnode.ClusterSpec) {
	p.Sentence("Node %s of cluster %s: %s", plan.Self.Name, plan.Cluster, plan.ConfigFile())
	p.Sentence("Your certificate, admin/%s (copy it to your workstation): %s", plan.Person, plan.AdminDir())
	p.Sentence("The certificate authority (keep it secret): %s\n", plan.CADir())
	if plan.Probes {
		p.Sentence("The node pings your customers' links to measure their lines. To stop that, run init again with --probes=false.\n")
	}
	warnOfEvenNodeCount(p, plan)
	printCopySteps(p, plan)
	servers := []string{plan.APIAddress(plan.Self)}
	for _, n := range plan.Others {
		servers = append(servers, plan.APIAddress(n))
	}
	connectFlags := fmt.Sprintf("--server %s --tls-dir ", strings.Join(servers, ","))
	command := "tidegate"
	if plan.Dir != newnode.SystemDir {
		command += " " + connectFlags + daemon.ShellQuote(plan.AdminDir())
	}
	p.Sentence("Start the node, check it, and get a sign-in URL for its web UI:\n\n  %s\n  %s cluster status\n  %[2]s desk\n", nodeStartCommandLine(plan.ConfigFile()), command)
	if web := plan.WebUIAddress(plan.Self); plan.Self.Address.IsLoopback() {
		p.Sentence("The web UI listens on https://%s.", web)
	} else {
		p.Sentence("The web UI listens on loopback only. From another machine, open an SSH tunnel first:\n\n  ssh -N -L %s:%[1]s %s", web, plan.Self.Address)
	}
	if plan.Dir == newnode.SystemDir {
		p.Sentence("\nUnless you are root on this machine, add %sDIRECTORY, where DIRECTORY contains your certificate.", connectFlags)
	}
}

func warnOfEvenNodeCount(p *output.Printer, plan *newnode.ClusterSpec) {
	if n := 1 + len(plan.Others); n%2 == 0 {
		p.Sentence("Caution: %d nodes tolerate no more node failures than %d do. Add one more node.\n", n, n-1)
	}
}

// printDetectionSteps prints how to start the flow collectors, if plan has any exporters.
func printDetectionSteps(p *output.Printer, plan *newnode.ClusterSpec) {
	if len(plan.Exporters) == 0 {
		return
	}
	where, command := "In each node's directory", ". ./"+newnode.FlowsFile+` && eval tidegate flows "$OPTIONS"`
	if isPackagedNode(plan.ConfigFile()) {
		where, command = "On each node", "systemctl enable --now tidegate-flows"
	}
	p.Sentence("\n%s, start attack detection:\n\n  %s\n\nConfigure the routers to export flows to each node: "+
		"sFlow to UDP port 6343, IPFIX to 4739, NetFlow to 2055.", where, command)
	p.Sentence("Check that their flows arrive: tidegate detector status")
	if plan.Observe {
		p.Sentence("Observe mode announces nothing, except for customers that a command or a document has set to mitigate.")
		p.Sentence("After some days, review it with tidegate detector trial, and end it with tidegate detector live.")
	}
}

// printJoinSteps prints the steps that make the new nodes members of the existing cluster. The
// argument admin is the certificate directory to use as --tls-dir in the join commands.
func printJoinSteps(p *output.Printer, plan *newnode.ClusterSpec, lacks newnode.RequiredConfig, admin string) {
	if lacks.Note != "" {
		p.Sentence("%s\n", lacks.Note)
	}
	if lacks.Text != "" {
		p.Sentence("\nNo other node can reach %s yet. Put these settings into its config file, replacing the existing ones:\n\n%s",
			plan.Self.Name, lacks.Text)
	}
	switch {
	case lacks.AffectsSpeaker && isPackagedNode(plan.ConfigFile()):
		p.Sentence("Then restart the node and its speaker, which could not reach any router with the old settings:\n\n" +
			"  systemctl restart tidegate-speaker tidegate\n")
	case lacks.AffectsSpeaker:
		p.Sentence("Then stop the node with Ctrl-C or SIGTERM, and start it again:\n\n  %s\n", nodeStartCommandLine(plan.ConfigFile()))
	case lacks.Text != "":
		p.Sentence("Then restart the node without its speaker, so that routers keep the rules:\n\n  %s\n", nodeRestartCommandLine(plan.ConfigFile()))
	}
	printCopySteps(p, plan)
	if lacks.FoundTogether {
		p.Sentence("Node %s has no data here. If it has never run, start it too: the nodes then found the cluster together, "+
			"and you can skip the last step.\n", plan.Self.Name)
	}
	p.Sentence("Once the new nodes are running, add them to the cluster:\n")
	where := ""
	if plan.Dir != newnode.SystemDir {
		where = fmt.Sprintf(" --server %s --tls-dir %s", plan.APIAddress(plan.Self), daemon.ShellQuote(admin))
	}
	for _, n := range plan.Others {
		p.Sentence("  tidegate cluster join %s %s --reason \"one more node\"%s", n.Name, plan.APIAddress(n), where)
	}
}

// printCopySteps prints the commands that copy the other nodes' directories to their machines and
// start the nodes there.
func printCopySteps(p *output.Printer, plan *newnode.ClusterSpec) {
	if len(plan.Others) == 0 {
		return
	}
	p.Sentence("Copy each directory to its machine, start the node there, and delete the directory here:\n")
	for _, n := range plan.Others {
		if plan.Dir == newnode.SystemDir {
			// When run as root, tar preserves the owner of the files.
			p.Sentence("  tar -C %s -cf - . | ssh root@%s 'tar -C %s -xf - && %s'", filepath.Join(plan.Dir, n.Name), n.Address, plan.Dir, nodeStartCommandLine(plan.ConfigFile()))
			continue
		}
		p.Sentence("  tar -C %s -cf - %s | ssh %s 'tar -xf - && %s'", daemon.ShellQuote(plan.Dir), n.Name, n.Address, nodeStartCommandLine(filepath.Join(n.Name, newnode.FileName)))
	}
	p.Sentence("")
}

// isPackagedNode reports whether the node with the given config file is run by the systemd service
// from the tidegate package.
func isPackagedNode(file string) bool {
	_, err := os.Stat("/usr/lib/systemd/system/tidegate.service")
	return err == nil && filepath.Dir(file) == newnode.SystemDir
}

// nodeStartCommandLine returns the shell command that starts the node with the given config file.
func nodeStartCommandLine(file string) string {
	if isPackagedNode(file) {
		return "systemctl enable --now tidegate"
	}
	return "tidegate serve --config " + daemon.ShellQuote(file)
}

// nodeRestartCommandLine returns the shell command that restarts a node while its speaker keeps
// running.
func nodeRestartCommandLine(file string) string {
	if isPackagedNode(file) {
		return "systemctl restart tidegate"
	}
	return fmt.Sprintf("pkill -KILL -f 'tidegate serve'; %s", nodeStartCommandLine(file))
}
