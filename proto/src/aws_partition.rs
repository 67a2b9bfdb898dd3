//! AWS's public partitions, and the hosts of their services.

/// The host of STS that belongs to no region. It serves the partition `aws`, and takes signatures for
/// `us-east-1`.
pub const GLOBAL_STS_HOST: &str = "sts.amazonaws.com";

/// A group of regions with accounts and a domain of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partition {
    /// The partition's name, as it appears in an ARN.
    pub name: &'static str,
    /// The suffix of its services' hosts.
    pub domain: &'static str,
    /// IAM has one host for all regions.
    pub iam_host: &'static str,
    /// The region that requests to IAM are signed for.
    pub iam_region: &'static str,
    region_prefix: &'static str,
}

/// All partitions. The last one has all regions that belong to no other.
pub const PARTITIONS: [Partition; 4] = [
    Partition {
        name: "aws-cn",
        domain: "amazonaws.com.cn",
        iam_host: "iam.cn-north-1.amazonaws.com.cn",
        iam_region: "cn-north-1",
        region_prefix: "cn-",
    },
    Partition {
        name: "aws-eusc",
        domain: "amazonaws.eu",
        iam_host: "iam.eusc-de-east-1.amazonaws.eu",
        iam_region: "eusc-de-east-1",
        region_prefix: "eusc-",
    },
    Partition {
        name: "aws-us-gov",
        domain: "amazonaws.com",
        iam_host: "iam.us-gov.amazonaws.com",
        iam_region: "us-gov-west-1",
        region_prefix: "us-gov-",
    },
    Partition {
        name: "aws",
        domain: "amazonaws.com",
        iam_host: "iam.amazonaws.com",
        iam_region: "us-east-1",
        region_prefix: "",
    },
];

impl Partition {
    /// Finds a partition by its name in an ARN.
    pub fn from_name(name: &str) -> Option<Self> {
        PARTITIONS.into_iter().find(|partition| partition.name == name)
    }

    /// The partition that a region belongs to.
    pub fn from_region(region: &str) -> Self {
        let found = PARTITIONS.into_iter().find(|partition| region.starts_with(partition.region_prefix));
        found.expect("the last prefix is empty")
    }
}

/// The host of a service, for clients in a region.
pub fn host(service: &str, region: &str) -> String {
    let partition = Partition::from_region(region);
    match service {
        "iam" => partition.iam_host.to_owned(),
        _ => format!("{service}.{region}.{}", partition.domain),
    }
}

/// As [`host`], with cryptography that is validated by FIPS 140.
pub fn fips_host(service: &str, region: &str) -> String {
    let partition = Partition::from_region(region);
    match (service, partition.name) {
        // In GovCloud, the usual hosts of IAM and STS are validated already.
        ("iam" | "sts", "aws-us-gov") => host(service, region),
        ("iam", _) => format!("iam-fips.{}", partition.domain),
        _ => host(&format!("{service}-fips"), region),
    }
}
