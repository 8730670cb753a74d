package manual

// The procedures that change hosts or CAs need a cluster on several hosts, so TestGuides leaves them to these tests.
func init() {
	for test, starts := range map[string][]string{
		"TestHostIsReplaced TestHostIsRetired": {"old=", `ssh -t "$old"`, `rm "shop-eu/ca/hosts/`, "join=", "tokenring usage api\ntokenring doctor\n"},
		"TestHostIsReplaced":                   {`ssh -t "${others[0]}"`, `ssh "${others[0]}"`, `scp -r tokenring_*.deb "shop-eu/$new"`, "tokenring gaps\n"},
		"TestLostDirectoriesAreReturned":       {"sudo mv -T"},
		"TestCAsAreReplaced":                   {"tokenring init --cluster shop-eu --out new-ca", "cp ca.crt", "cp new-ca/", "cp shop-eu/ca/"},
	} {
		for _, start := range starts {
			elsewhere[start] = test
		}
	}
}
