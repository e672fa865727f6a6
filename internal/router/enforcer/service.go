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
	// DefaultServiceFile is the configuration file of the packaged service.
	DefaultServiceFile = "/etc/tidegate/enforce.yaml"
	// runtimeDir holds the status socket and the saved rules. A reboot clears it together with the
	// kernel's table.
	runtimeDir = "/run/tidegate-enforce"

	// defaultExpiry is the service's default for expire_after. It allows enough time for a restart
	// or an upgrade, and for the nodes to reconnect.
	defaultExpiry = time.Minute
	// minExpiry is the minimum for expire_after. It is longer than the two renewals that are needed
	// to refresh both nftables sets of the lease (see leaseSets).
	minExpiry = 3 * counterInterval
	// maxExpiry is the maximum for expire_after. It limits how long a rule stays in effect while no
	// process can withdraw it.
	maxExpiry = time.Hour
)

// allowedTableName matches the table names that the service may use. The service replaces its
// table, so the name must not be that of the operator's firewall.
var allowedTableName = regexp.MustCompile(`^tidegate[\w-]{0,24}$`)

// LoadService reads the configuration file of `tidegate router enforce`. Unlike Load, it requires
// neighbours and interfaces. By default, the service listens on loopback and its rules outlive the
// process by one minute.
func LoadService(file string) (Config, error) {
	c, err := readConfig(file)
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

// CheckPassword returns an error if the service must not start, because its password is unusable or
// missing. Without a password, any process at a neighbour's address could make the router drop
// traffic. LoadService omits this check, so that a running service's status can always be read.
func (c *Config) CheckPassword() error {
	if c.PasswordFile == "" && !c.AllowNoPassword && !c.Listen.Addr().IsLoopback() {
		return errors.New("password_file: is missing, so any process at a node's address could install rules; " +
			"run tidegate router setup NAME --format enforce --out DIR --password-only on a node and follow its steps, " +
			"or write allow_no_password: true if you trust those machines and the path")
	}
	_, err := c.readPassword()
	return err
}

// readConfig decodes a configuration file and resolves relative paths against the file's directory.
func readConfig(file string) (Config, error) {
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
		*path = strict.ResolvePath(filepath.Dir(file), *path)
	}
	return c, nil
}

func (c *Config) validateService() error {
	expiry := time.Duration(c.ExpireAfter)
	switch {
	case len(c.Neighbours) == 0:
		return errors.New("neighbours: is missing; list the addresses from which the nodes connect, such as [192.0.2.1]")
	case len(c.Interfaces) == 0:
		return errors.New("interfaces: is missing; list the interfaces that face transit and peers, such as [eth1]")
	case c.Listen.Port() == 0:
		return errors.New("listen: the port is 0; write the port from the Router document, such as 192.0.2.11:179")
	case expiry < minExpiry || expiry > maxExpiry:
		return fmt.Errorf("expire_after: %s is out of range; write %s to %s", expiry, minExpiry, maxExpiry)
	case !allowedTableName.MatchString(c.Table):
		return fmt.Errorf("table: %q may belong to another program, and would be replaced; write a name such as tidegate or tidegate-2", c.Table)
	}
	for _, a := range c.Neighbours {
		if !a.IsGlobalUnicast() && !a.IsLoopback() && !a.IsLinkLocalUnicast() {
			return fmt.Errorf("neighbours: %q is not the address of a node; list each node's bgp.local_address", a)
		}
	}
	return nil
}
