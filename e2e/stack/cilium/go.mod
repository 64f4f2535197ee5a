module quorate.test/cilium

go 1.26.8

require github.com/cilium/cilium v1.19.12
