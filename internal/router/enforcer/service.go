package enforcer

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/tidegate/tidegate/internal/config/strict"
)

const (
	// DefaultServiceFile is where the packaged service reads its configuration.
	DefaultServiceFile = "/etc/tidegate/enforce.yaml"
	// runtimeDir holds the status socket and the saved rules. It is emptied by a reboot, as the kernel's table is.
	runtimeDir = "/run/tidegate-enforce"

	// defaultExpiry is enough for a restart or an upgrade, and for the nodes to connect again.
	defaultExpiry = time.Minute
	// shortestExpiry outlasts the two renewals that it takes to renew both lease sets.
	shortestExpiry = 3 * countEvery
	// longestExpiry bounds how long a rule stays that nobody can withdraw.
	longestExpiry = time.Hour
)

// ownTable matches the names that the service may use. It replaces its table, which must never be the operator's firewall.
var ownTable = regexp.MustCompile(`^tidegate[\w-]{0,24}$`)

// LoadService reads the file of `tidegate router enforce`. Unlike Load it demands neighbours and interfaces, listens on loopback by
// default, and has the rules outlive the process for a time.
func LoadService(file string) (Config, error) {
	c, err := read(file)
	if err != nil {
		return Config{}, err
	}
	c.Listen = cmp.Or(c.Listen, netip.MustParseAddrPort("127.0.0.1:179"))
	c.ExpireAfter = cmp.Or(c.ExpireAfter, Duration(defaultExpiry))
	c = c.withDefaults()
	c.Socket = cmp.Or(c.Socket, filepath.Join(runtimeDir, c.Table+".sock"))
	if err := cmp.Or(c.validateService(), c.validate()); err != nil {
		return Config{}, fmt.Errorf("cannot use %q: %w", file, err)
	}
	return c, nil
}

// read decodes a file, and resolves its paths.
func read(file string) (Config, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return Config{}, fmt.Errorf("cannot read edge configuration: %w", err)
	}
	var c Config
	if err := strict.Load(file, text, &c); err != nil {
		return Config{}, err
	}
	paths := []*string{&c.Socket, &c.Report.TLSDir, &c.PasswordFile}
	for i := range c.Report.Further {
		paths = append(paths, &c.Report.Further[i])
	}
	for _, path := range paths {
		*path = strict.Path(filepath.Dir(file), *path)
	}
	return c, nil
}

func (c *Config) validateService() error {
	expiry := time.Duration(c.ExpireAfter)
	switch {
	case len(c.Neighbours) == 0:
		return errors.New("neighbours: there are none; list the addresses from which the nodes connect, such as [192.0.2.1]")
	case len(c.Interfaces) == 0:
		return errors.New("interfaces: there are none; list those to transit and peers, such as [eth1]")
	case c.Listen.Port() == 0:
		return errors.New("listen: the port is 0; write that of the Router document, such as 192.0.2.11:179")
	case expiry < shortestExpiry || expiry > longestExpiry:
		return fmt.Errorf("expire_after: %s is out of range; write %s to %s", expiry, shortestExpiry, longestExpiry)
	case !ownTable.MatchString(c.Table):
		return fmt.Errorf("table: %q may belong to another program, and would be replaced; write a name such as tidegate or tidegate-2", c.Table)
	}
	for _, a := range c.Neighbours {
		if !a.IsGlobalUnicast() && !a.IsLoopback() && !a.IsLinkLocalUnicast() {
			return fmt.Errorf("neighbours: %q is not the address of a node; list each node's bgp.local_address", a)
		}
	}
	return nil
}
