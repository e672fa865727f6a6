package routers

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// bridgeName is the name of the Linux bridge in the lab's namespace to which the sites are
// attached.
const bridgeName = "br0"

// Site is a simulated machine: a network namespace that is attached to the lab's bridge, with a
// disk that is mounted only for its own processes. Lab.Close removes it.
type Site struct {
	name    string
	address netip.Addr
	lab     *Lab
	ns      *Namespace
	disk    string // mount point of the disk
}

// Bridge creates the bridge in the lab's namespace, and assigns it the given addresses with the
// given prefix length. Call it before the method Site.
func (l *Lab) Bridge(bits int, addresses ...netip.Addr) error {
	in := []string{"-n", l.ns.Name()}
	err := netns.IP(append(in, "link", "add", bridgeName, "type", "bridge", "forward_delay", "0")...)
	if err != nil {
		return err
	}
	for _, a := range addresses {
		err = errors.Join(err, netns.IP(append(in, "address", "add", netip.PrefixFrom(a, bits).String(), "dev", bridgeName)...))
	}
	return errors.Join(err, netns.IP(append(in, "link", "set", bridgeName, "up")...))
}

// Site creates a simulated machine with the given address and attaches it to the bridge. Its disk
// is an ext4 file system of the given size on a loop device. If the size is 0, the machine has no
// disk of its own.
func (l *Lab) Site(name string, address netip.Prefix, mebibytes int) (*Site, error) {
	ns, err := netns.NewWithMounts()
	if err != nil {
		return nil, err
	}
	s := &Site{name: name, address: address.Addr(), lab: l, ns: ns, disk: filepath.Join(l.dir, name)}
	l.mu.Lock()
	l.sites = append(l.sites, s)
	l.mu.Unlock()
	image := s.disk + ".img"
	port := "v-" + name
	network := [][]string{
		{"ip", "-n", l.ns.Name(), "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", ns.Name()},
		{"ip", "-n", l.ns.Name(), "link", "set", port, "master", bridgeName, "up"},
		{"ip", "-n", ns.Name(), "address", "add", address.String(), "dev", "eth0"},
		{"ip", "-n", ns.Name(), "link", "set", "lo", "up"},
		{"ip", "-n", ns.Name(), "link", "set", "eth0", "up"},
	}
	disk := [][]string{
		{"truncate", "-s", fmt.Sprintf("%dM", mebibytes), image},
		{"mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", image},
		{"mkdir", "-p", s.disk},
		{"mount", "-o", "loop", image, s.disk},
	}
	if mebibytes == 0 {
		disk = nil
	}
	for _, argv := range append(network, disk...) {
		if err := s.runCommand(argv...); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Address returns the machine's IP address.
func (s *Site) Address() netip.Addr { return s.address }

// Disk returns the mount point of the machine's disk. The disk is mounted there only for the
// machine's own processes.
func (s *Site) Disk() string { return s.disk }

// Processes returns the PIDs of all processes on the machine, including those that the lab did not
// start itself.
func (s *Site) Processes() ([]int, error) { return s.ns.Processes() }

// Do runs f on a thread in the machine's namespaces, so that f sees the machine's network and disk.
func (s *Site) Do(f func() error) error { return s.ns.Do(f) }

// Start starts a program on the machine, and logs its output as Lab.Start does.
func (s *Site) Start(name string, argv ...string) (*Process, error) {
	p, err := s.ns.StartProcess(name, filepath.Join(s.lab.dir, name+".log"), nil, argv...)
	if err != nil {
		return nil, err
	}
	s.lab.mu.Lock()
	s.lab.processes = append(s.lab.processes, p)
	s.lab.mu.Unlock()
	return p, nil
}

// Filter replaces the machine's input filter with one that drops the packets that match any of the
// given nftables expressions, such as "ip saddr 10.99.0.2". Without arguments, it removes the
// filter.
func (s *Site) Filter(drop ...string) error {
	var b strings.Builder
	// Declare the table first, so that deleting it cannot fail.
	b.WriteString("table inet lab\ndelete table inet lab\n")
	if len(drop) > 0 {
		b.WriteString("table inet lab {\n counter lost {}\n chain arrives {\n  type filter hook input priority 0; policy accept;\n")
		for _, match := range drop {
			b.WriteString("  " + match + " counter name lost drop\n")
		}
		b.WriteString(" }\n}\n")
	}
	return s.ns.Do(func() error {
		cmd := exec.Command("nft", "-f", "-")
		cmd.Stdin = strings.NewReader(b.String())
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot load the packet filter on %s: %w: %s", s.name, err, out)
		}
		return nil
	})
}

// Dropped returns the number of packets that the filter has dropped since the last call of Filter.
func (s *Site) Dropped() (packets int, err error) {
	err = s.ns.Do(func() error {
		out, err := exec.Command("nft", "list", "counter", "inet", "lab", "lost").CombinedOutput()
		if err != nil {
			return fmt.Errorf("cannot read the drop counter on %s: %w: %s", s.name, err, out)
		}
		_, after, _ := strings.Cut(string(out), "packets ")
		if _, err := fmt.Sscan(after, &packets); err != nil {
			return fmt.Errorf("cannot parse %q from nft: %w", out, err)
		}
		return nil
	})
	return packets, err
}

// Freeze freezes the machine's file system, so that writes to it block. If the argument on is
// false, it thaws the file system instead.
func (s *Site) Freeze(on bool) error {
	return s.ns.Do(func() error {
		if err := netns.Freeze(s.disk, on); err != nil {
			return fmt.Errorf("cannot freeze (%v) the disk of %s: %w", on, s.name, err)
		}
		return nil
	})
}

// runCommand runs a program on the machine and waits for it to exit.
func (s *Site) runCommand(argv ...string) error {
	return s.ns.Do(func() error {
		out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("cannot run %s: %w: %s", strings.Join(argv, " "), err, out)
		}
		return nil
	})
}
