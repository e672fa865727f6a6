package enforcer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// nfgenmsgSize is the length of the header that precedes the attributes of every netfilter message.
const nfgenmsgSize = 4

// verifiedState is the state of the table at its last verification. It is reset to zero when the
// table is programmed.
type verifiedState struct {
	// generation is the version of the whole ruleset. Every commit by any program increments it.
	generation uint32
	digest     []byte // SHA-256 of the table's rules

	otherTables firewall // the host's firewall at that ruleset generation
}

// verify returns an error if another program has changed the table. It reads the rules again only
// if there has been a commit since the last verification.
func (t *Table) verify() error {
	generation, err := rulesetGeneration()
	if err != nil || (t.verified.digest != nil && generation == t.verified.generation) {
		return err
	}
	rules, err := dumpRules(t.table)
	if err != nil {
		return err
	}
	if want := t.ruleCount(); len(rules) != want {
		return fmt.Errorf("it has %d nftables rules instead of %d", len(rules), want)
	}
	hash := sha256.New()
	for _, rule := range rules {
		hash.Write(rule.Data[nfgenmsgSize:])
	}
	digest := hash.Sum(nil)
	if t.verified.digest != nil && !bytes.Equal(digest, t.verified.digest) {
		return errors.New("some of its nftables rules were replaced")
	}
	ruleset, err := t.inspectOtherTables()
	if err != nil {
		return err
	}
	t.verified = verifiedState{generation, digest, ruleset}
	return t.verifyActive()
}

// verifyActive returns an error if another program has disabled the rules without changing them, by
// making the table dormant or by changing its interface set.
func (t *Table) verifyActive() error {
	c, err := connectNftables()
	if err != nil {
		return err
	}
	table, err := c.ListTableOfFamily(t.table.Name, t.table.Family)
	if err != nil {
		return err
	}
	elements, err := c.GetSetElements(&nftables.Set{Table: t.table, Name: interfaceSet})
	if err != nil {
		return err
	}
	var names []string
	for _, e := range elements {
		names = append(names, unix.ByteSliceToString(e.Key))
	}
	slices.Sort(names)
	switch {
	case table.Flags != 0:
		return errors.New("its dormant flag is set")
	case !slices.Equal(names, t.interfaces):
		return errors.New("its interfaces were changed")
	}
	return nil
}

// ruleCount returns how many nftables rules the table should have.
func (t *Table) ruleCount() (n int) {
	for _, lines := range t.chains {
		n += len(lines)
	}
	for _, rules := range t.fixedRules {
		n += rules
	}
	return n
}

// dumpRules returns the rules of a table without decoding them, which the library cannot do for
// every expression.
func dumpRules(table *nftables.Table, filters ...netlink.Attribute) ([]netlink.Message, error) {
	name := netlink.Attribute{Type: unix.NFTA_RULE_TABLE, Data: []byte(table.Name + "\x00")}
	return queryNftables(table.Family, unix.NFT_MSG_GETRULE, netlink.Dump, append(filters, name)...)
}

// rulesetGeneration returns the generation number of the kernel's nftables ruleset.
func rulesetGeneration() (uint32, error) {
	answers, err := queryNftables(nftables.TableFamilyINet, unix.NFT_MSG_GETGEN, 0)
	if err != nil {
		return 0, err
	}
	for _, answer := range answers {
		attributes, err := netlink.UnmarshalAttributes(answer.Data[nfgenmsgSize:])
		if err != nil {
			return 0, err
		}
		for _, a := range attributes {
			if a.Type == unix.NFTA_GEN_ID {
				return binary.BigEndian.Uint32(a.Data), nil
			}
		}
	}
	return 0, errors.New("the kernel reports no ruleset generation")
}

// queryNftables sends a raw netlink request to nftables and returns the responses. It is needed
// because the nftables library can neither read the generation nor list the rules of a whole table.
func queryNftables(family nftables.TableFamily, message int, flags netlink.HeaderFlags, attributes ...netlink.Attribute) ([]netlink.Message, error) {
	data, err := netlink.MarshalAttributes(attributes)
	if err != nil {
		return nil, err
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close() //nolint:errcheck // the request changes nothing
	return conn.Execute(netlink.Message{
		Header: netlink.Header{Type: netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | message), Flags: netlink.Request | flags},
		Data:   append([]byte{byte(family), unix.NFNETLINK_V0, 0, 0}, data...),
	})
}
