/** Shell commands with which other programs use an access key. */

/** `api`, `s3`: addresses of a peer. `ca`: whether its certificate comes from the cluster's own authority, which is saved
 * as `ca.pem`.
 * @typedef {{access: string, secret: string, api: string, s3: string, ca: boolean}} Given */

/** For each program, one command that works when it is pasted. @param {Given} given @returns {[string, string][]} */
export function lines({ access, secret, api, s3, ca }) {
  return [
    [
      "atoll",
      `export ATOLL_ENDPOINT=${api} ATOLL_ACCESS_KEY=${access} ATOLL_SECRET_KEY=${secret}${
        ca ? " ATOLL_CA_FILE=$PWD/ca.pem" : ""
      }; atoll ls`,
    ],
    [
      "aws",
      `export AWS_ENDPOINT_URL=${s3} AWS_REGION=us-east-1 AWS_DEFAULT_REGION=us-east-1 AWS_ACCESS_KEY_ID=${access} AWS_SECRET_ACCESS_KEY=${secret}${
        ca ? " AWS_CA_BUNDLE=$PWD/ca.pem" : ""
      }; aws s3 ls`,
    ],
    [
      "rclone",
      `rclone config create atoll s3 provider=Other endpoint=${s3} access_key_id=${access} secret_access_key=${secret} > /dev/null; ${
        ca ? "AWS_CA_BUNDLE= rclone lsd atoll: --ca-cert ca.pem" : "rclone lsd atoll:"
      }`,
    ],
  ];
}
