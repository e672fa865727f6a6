package newnode

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/node"
)

// Need specifies whether a Question must be answered, and whether the user is prompted for it.
type Need int

// These are the values of Need.
const (
	Required Need = iota // must be answered
	Optional             // may be left out; prompted for along with required questions
	FlagOnly             // accepted as a flag, never asked
)

// Question describes one setting of `tidegate init`. The user provides it at a prompt or with the
// flag named Flag.
type Question struct {
	Flag string
	Need Need
	// Prompt is the text of the prompt. The field Why holds an explanation that is printed before
	// the prompt.
	Prompt, Why string
	Default     string // used if the answer is empty
	Set         func(answer string) error
	// Skip reports whether earlier answers have made the question unnecessary. It may be nil.
	Skip func() bool
}

// Questions returns the questions whose answers fill in the spec. If cfg is nil, they are for a new
// cluster. Otherwise they are for nodes that join the local node, and the spec is first initialised
// from its configuration cfg.
func (p *ClusterSpec) Questions(cfg *node.Config) []Question {
	own := "127.0.0.1"
	if all := node.OwnAddresses(); len(all) > 0 {
		own = all[0].String()
	}
	name := Question{
		Flag: "name", Prompt: "Name of this node", Default: "n1",
		Why: "The name identifies the node in logs and command output.",
		Set: func(answer string) error {
			p.Self.Name = answer
			return auth.CheckName(answer)
		},
	}
	asn := Question{
		Flag: "asn", Prompt: "AS number", Default: "65001",
		Why: "The node's local AS for BGP: a private AS number, or your routers' AS number for iBGP.",
		Set: func(answer string) error {
			n, err := spelling.ASN(answer)
			if err == nil && slices.Contains([]uint32{0, asTrans, math.MaxUint16, math.MaxUint32}, uint32(n)) {
				// These AS numbers are reserved by RFC 7607, RFC 6793 and RFC 7300.
				err = fmt.Errorf("AS %d is reserved; use your own AS number (1 to 4294967294), or a private one such as 65001", n)
			}
			p.ASN = flowspec.ASN(n)
			return err
		},
	}
	address := Question{
		Flag: "address", Prompt: "Address of this machine", Default: own,
		Why: "Routers, detectors and other nodes reach the node at this address. 127.0.0.1 is for a trial on one machine.",
		Set: func(answer string) (err error) {
			if p.Self.Address, err = parseAddress(answer); err != nil || p.Deploy {
				return err
			}
			if err = node.CheckAddress(p.Self.Address); err != nil && cfg == nil {
				err = fmt.Errorf("%w; to write the files of other machines, use --deploy", err)
			}
			return err
		},
	}
	members := Question{
		Flag: "member", Need: Optional, Prompt: "Addresses of two more machines",
		Why: "A cluster of three nodes keeps working when one fails. You can add nodes later.",
		Set: func(answer string) error { return p.setRemoteNodes(answer, cfg) },
	}
	if cfg != nil {
		p.copyFromConfig(cfg)
		name.Need, name.Set = FlagOnly, p.requireUnchanged(name.Set, func() bool { return p.Self.Name == cfg.Node }, cfg)
		asn.Need, asn.Set = FlagOnly, p.requireUnchanged(asn.Set, func() bool { return p.ASN == cfg.BGP.ASN }, cfg)
		switch {
		case len(cfg.Cluster.Members) == 1 && p.Self.Address.IsLoopback():
			address.Need = Optional // Other machines cannot reach the node at its loopback address.
		case len(cfg.Cluster.Members) > 0:
			address.Need = FlagOnly
		}
		if len(cfg.Cluster.Members) > 1 {
			address.Set = p.requireUnchanged(address.Set, func() bool { return !p.needsMemberAddress(cfg) }, cfg)
		}
		members.Need = Required
	}
	all := []Question{name, asn, address, members}
	if cfg == nil && len(p.Exporters) == 0 {
		all = append(all, p.exporterQuestion())
	}
	if cfg == nil {
		all = append(all, p.observeQuestion())
	}
	return all
}

func (p *ClusterSpec) exporterQuestion() Question {
	return Question{
		Flag: "exporter", Need: Optional, Prompt: "Addresses of the routers that export flows",
		Why: "tidegate detects attacks in sFlow, NetFlow or IPFIX from these addresses or prefixes. You can add them later.",
		Set: func(answer string) error {
			p.Exporters = nil
			if strings.EqualFold(answer, answerNone) {
				return nil
			}
			for _, word := range splitList(answer) {
				exporter, err := spelling.Prefix(word)
				if err != nil {
					return err
				}
				if exporter.Bits() == 0 {
					return fmt.Errorf("%s would accept forged flows from anywhere; list the routers' addresses", exporter)
				}
				p.Exporters = append(p.Exporters, exporter)
			}
			return nil
		},
	}
}

func splitList(answer string) []string {
	return strings.FieldsFunc(answer, func(r rune) bool { return r == ',' || r == ';' || r == ' ' })
}

// observeQuestion returns the question about observe mode. The default at the prompt is yes, but
// without a prompt only the flag enables the mode.
func (p *ClusterSpec) observeQuestion() Question {
	return Question{
		Flag: "observe", Need: Optional, Prompt: "Start in observe mode", Default: "yes",
		Why:  "In observe mode attacks are listed with their rules, and nothing is announced. It is recommended for the first days.",
		Skip: func() bool { return len(p.Exporters) == 0 },
		Set: func(answer string) error {
			switch strings.ToLower(answer) {
			case "yes", "y", "true":
				p.Observe = true
			case "no", "n", "false":
				p.Observe = false
			default:
				return fmt.Errorf("%q is not a valid answer; enter yes or no", answer)
			}
			return nil
		},
	}
}

// asTrans is AS_TRANS, the reserved two-octet placeholder for AS numbers above 65535 (RFC 6793).
const asTrans = 23456

// requireUnchanged wraps set, the setter of a value that the existing node's configuration fixes.
// The returned setter calls set, and then fails if the callback unchanged returns false.
func (p *ClusterSpec) requireUnchanged(set func(string) error, unchanged func() bool, cfg *node.Config) func(string) error {
	return func(answer string) error {
		if err := set(answer); err != nil || unchanged() {
			return err
		}
		return fmt.Errorf("%q differs from the value in %s, the config file of node %s; omit it to add members to that node, "+
			"correct the file if the node never ran, or choose another --dir for a new node",
			answer, p.ConfigFile(), cfg.Node)
	}
}

// answerNone is the answer that selects an empty list of nodes or exporters.
const answerNone = "none"

// setRemoteNodes parses and validates the list of nodes on other machines, and stores it in
// p.Others. The items have the form [NAME=]ADDRESS, and are separated by spaces, commas or
// semicolons. It omits the nodes whose files an earlier run has written for the local node cfg.
func (p *ClusterSpec) setRemoteNodes(answer string, cfg *node.Config) error {
	p.Others = nil
	if strings.EqualFold(answer, answerNone) {
		return nil
	}
	for _, word := range splitList(answer) {
		n := Node{}
		name, address, named := strings.Cut(word, "=")
		if !named {
			name, address = p.nextNodeName(cfg), word
		}
		var err error
		if n.Address, err = parseAddress(address); err != nil {
			return err
		}
		if known, written := p.knownNode(n.Address); cfg != nil && known != "" && (!named || name == known) {
			if name = known; written {
				continue
			}
		}
		if err := auth.CheckName(name); err != nil {
			return fmt.Errorf("%q: %w", word, err)
		}
		n.Name = name
		p.Others = append(p.Others, n)
	}
	return p.validateNewNodes(cfg)
}

// nextNodeName returns the next unused node name in the series of the local node's name, such as n2
// or n3 after n1.
func (p *ClusterSpec) nextNodeName(cfg *node.Config) string {
	used := []string{p.Self.Name}
	for _, n := range p.Others {
		used = append(used, n.Name)
	}
	if cfg != nil {
		for _, m := range cfg.Cluster.Members {
			used = append(used, m.ID)
		}
	}
	base := strings.TrimRight(p.Self.Name, "0123456789")
	for i := 2; ; i++ {
		name := base + strconv.Itoa(i)
		_, err := os.Lstat(filepath.Join(p.Dir, name, FileName))
		if free := cfg == nil || err != nil; free && !slices.Contains(used, name) {
			// For a new cluster, a name is chosen even if an earlier cluster left a directory of
			// that name, so that validateNewNodes reports the directory.
			return name
		}
	}
}

// parseAddress parses the IP address of a machine. It rejects unspecified, multicast and zoned
// addresses.
func parseAddress(text string) (netip.Addr, error) {
	a, err := netip.ParseAddr(text)
	if err != nil || a.IsUnspecified() || a.IsMulticast() || a.Zone() != "" {
		return a, fmt.Errorf("%q is not the IP address of a machine; write one such as 192.0.2.1, not a DNS name", text)
	}
	return a.Unmap(), nil
}

// PromptForAnswers prompts for each question on out and reads the answers from in. It repeats a question until
// its answer is valid, and fails if the input or ctx ends first.
func PromptForAnswers(ctx context.Context, in io.Reader, out io.Writer, questions []Question) error {
	lines := make(chan string)
	// A read from a terminal cannot be interrupted, so this goroutine may block until the input or
	// the process ends.
	go func() {
		defer close(lines)
		for sc := bufio.NewScanner(in); sc.Scan(); {
			select {
			case lines <- strings.TrimSpace(sc.Text()):
			case <-ctx.Done():
				return
			}
		}
	}()
	for _, q := range questions {
		if q.Skip != nil && q.Skip() {
			continue
		}
		fmt.Fprintf(out, "%s\n", q.Why)
		for {
			fmt.Fprintf(out, "%s [%s]: ", q.Prompt, cmp.Or(q.Default, answerNone))
			var answer string
			var more bool
			select {
			case answer, more = <-lines:
			case <-ctx.Done():
			}
			if !more {
				fmt.Fprintln(out)
				return errors.New("cannot continue without an answer: nothing was written")
			}
			if answer == "" {
				answer = q.Default
			}
			err := q.Set(answer)
			if err == nil {
				break
			}
			fmt.Fprintf(out, "%s\n", err)
		}
		fmt.Fprintln(out)
	}
	return nil
}
